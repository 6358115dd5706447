# Counts the checks of a Ruby client's script, and reports those that fail.
@held = 0
@failed = []

def that(claim, seen, expected)
  seen == expected ? @held += 1 : @failed << "#{claim}: expected #{expected.inspect}, got #{seen.inspect}"
end

def finish(client)
  @failed.each { |failure| puts "#{client}: #{failure}" }
  puts "#{client}: #{@held} held, #{@failed.size} failed"
  exit @failed.empty? && @held.positive?
end
