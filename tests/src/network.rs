//! Simulates several machines with network namespaces. A test can set each machine's link delay or cut its
//! link.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Write as _},
    os::fd::AsFd as _,
    panic::resume_unwind,
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    thread,
    time::Duration,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// A simulated network switch to which every simulated machine is connected.
pub struct Network {
    switch: Namespace,
}

impl Network {
    /// Creates an empty network, or returns why this machine cannot.
    pub fn new() -> Result<Self, String> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/switch.py");
        let switch = Namespace::with(Command::new("unshare").args(["--net", "python3"]).arg(script));
        let mut switch = switch.map_err(|error| format!("unshare: {error}"))?;
        // Check that the switch started. Namespaces need root, and some containers forbid them entirely.
        switch
            .tell("lo cut")
            .map_err(|_ended| "no network namespaces here")?;
        switch.on(|| shell("ip link set lo up"))?;
        Ok(Self { switch })
    }

    /// Adds a machine with the addresses 10.0.0.`number` and fd00::`number`. `cable` is the one-way delay of
    /// its link.
    #[track_caller]
    pub fn machine(&mut self, number: u8, cable: Duration) -> Machine {
        let namespace = Namespace::with(Command::new("unshare").args(["--net", "cat"]));
        let mut namespace = namespace.expect("unshare");
        namespace.tell("").expect("another namespace");
        let pid = namespace.process.id();
        let port = format!(
            "ip link add port{number} type veth peer name eth0 netns {pid}; ip link set port{number} up"
        );
        self.switch.on(|| shell(&port)).expect("a port");
        let machine = Machine { number, namespace };
        machine.run("ip link set lo up; ip link set eth0 up");
        machine.run(&format!("ip address add 10.0.0.{number}/24 dev eth0"));
        machine.run(&format!("ip address add fd00::{number}/64 dev eth0 nodad"));
        self.stretch(&machine, cable);
        machine
    }

    /// Sets the one-way delay of a machine's link.
    #[track_caller]
    pub fn stretch(&mut self, machine: &Machine, cable: Duration) {
        self.plug(machine, &(cable.as_secs_f64() * 1e3).to_string());
    }

    /// Disconnects a machine from the network.
    #[track_caller]
    pub fn cut(&mut self, machine: &Machine) {
        self.plug(machine, "cut");
    }

    #[track_caller]
    fn plug(&mut self, machine: &Machine, cable: &str) {
        let text = self.switch.tell(&format!("port{} {cable}", machine.number));
        text.expect("the switch runs");
    }
}

/// A simulated machine. It must outlive the processes that run on it.
pub struct Machine {
    number: u8,
    namespace: Namespace,
}

impl Machine {
    /// Runs `act` on this machine. The processes and sockets that it creates belong to the machine's network
    /// namespace.
    pub fn on<T: Send>(&self, act: impl FnOnce() -> T + Send) -> T {
        self.namespace.on(act)
    }

    /// Runs a shell command on this machine.
    #[track_caller]
    pub fn run(&self, line: &str) {
        self.on(|| shell(line)).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// A network namespace and the helper process that keeps it alive. The helper replies to each input line and
/// exits when its stdin closes.
struct Namespace {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Namespace {
    fn with(keeper: &mut Command) -> io::Result<Self> {
        let mut process = keeper.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(Self {
            input: process.stdin.take().expect("a pipe"),
            output: BufReader::new(process.stdout.take().expect("a pipe")),
            process,
        })
    }

    /// Sends a line to the helper process and waits for its reply.
    fn tell(&mut self, line: &str) -> io::Result<()> {
        self.input.write_all(format!("{line}\n").as_bytes())?;
        match self.output.read_line(&mut String::new())? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Runs `act` in a thread of this namespace.
    fn on<T: Send>(&self, act: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            let namespace = File::open(format!("/proc/{}/ns/net", self.process.id())).expect("it runs");
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).expect("as root");
            act()
        };
        let done = thread::scope(|scope| scope.spawn(inside).join());
        done.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn shell(line: &str) -> Result<(), String> {
    let output = Command::new("sh").args(["-ec", line]).output();
    let output = output.map_err(|error| format!("sh: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{line}: {}", String::from_utf8_lossy(&output.stderr))),
    }
}
