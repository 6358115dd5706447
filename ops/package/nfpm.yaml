# One description of the deb, rpm and apk packages. `ops/release` runs nfpm on it and sets the variables.
name: hearth
arch: ${ARCH}
platform: linux
version: ${VERSION}
section: net
priority: optional
maintainer: The Hearth authors
description: |
  A memcached-compatible cache cluster that stays warm.
  A cache server, a router in front of it or of stock memcached, and a load tester that says what a resize will cost.
license: MIT OR Apache-2.0
contents:
  # Named, for rpm to take them away with the package.
  - { dst: /etc/hearth, type: dir }
  - { dst: /usr/share/hearth, type: dir }
  - { dst: /usr/share/doc/hearth, type: dir }
  - { src: "${BINARY}", dst: /usr/bin/hearth, expand: true, file_info: { mode: 0755 } }
  - { src: ops/package/router.json, dst: /etc/hearth/router.json, type: config|noreplace }
  - { src: ops/config/router.schema.json, dst: /usr/share/hearth/router.schema.json }
  - { src: LICENSE-MIT, dst: /usr/share/doc/hearth/LICENSE-MIT }
  - { src: LICENSE-APACHE, dst: /usr/share/doc/hearth/LICENSE-APACHE }
  - { src: CHANGELOG.md, dst: /usr/share/doc/hearth/CHANGELOG.md }
  # The manual, with the paths that help texts, alerts and its own links use: docs/… and ops/runbook/….
  - { src: "docs/*.md", dst: /usr/share/doc/hearth/docs }
  - { src: "docs/**/*.md", dst: /usr/share/doc/hearth/docs }
  - { src: "docs/pictures/*.png", dst: /usr/share/doc/hearth/docs/pictures }
  - { src: ops/runbook, dst: /usr/share/doc/hearth/ops/runbook, type: tree }
  - { src: README.md, dst: /usr/share/doc/hearth/README.md }
  - { src: ops/prometheus/rules, dst: /usr/share/hearth/prometheus, type: tree }
  - { src: ops/grafana/dashboards, dst: /usr/share/hearth/grafana, type: tree }
  # systemd makes the users and the folders they write to.
  - { src: ops/systemd/hearth.sysusers, dst: /usr/lib/sysusers.d/hearth.conf, packager: deb }
  - { src: ops/systemd/hearth.sysusers, dst: /usr/lib/sysusers.d/hearth.conf, packager: rpm }
  - { src: ops/systemd/hearth.service, dst: /usr/lib/systemd/system/hearth.service, packager: deb }
  - { src: ops/systemd/hearth.service, dst: /usr/lib/systemd/system/hearth.service, packager: rpm }
  - { src: ops/package/hearth.default, dst: /etc/default/hearth, type: config|noreplace, packager: deb }
  - { src: ops/package/hearth.default, dst: /etc/default/hearth, type: config|noreplace, packager: rpm }
  - { src: ops/systemd/hearth-cache-node.service, dst: /usr/lib/systemd/system/hearth-cache-node.service, packager: deb }
  - { src: ops/systemd/hearth-router.service, dst: /usr/lib/systemd/system/hearth-router.service, packager: deb }
  - { src: ops/systemd/hearth-cache-node.service, dst: /usr/lib/systemd/system/hearth-cache-node.service, packager: rpm }
  - { src: ops/systemd/hearth-router.service, dst: /usr/lib/systemd/system/hearth-router.service, packager: rpm }
  # Alpine has OpenRC.
  - { src: ops/package/hearth.openrc, dst: /etc/init.d/hearth, packager: apk, file_info: { mode: 0755 } }
  - { src: ops/package/hearth.default, dst: /etc/conf.d/hearth, type: config|noreplace, packager: apk }
  - { src: ops/package/hearth-cache-node.openrc, dst: /etc/init.d/hearth-cache-node, packager: apk, file_info: { mode: 0755 } }
  - { src: ops/package/hearth-router.openrc, dst: /etc/init.d/hearth-router, packager: apk, file_info: { mode: 0755 } }
overrides:
  deb:
    scripts: { preinstall: ops/package/preinstall, postinstall: ops/package/postinstall, preremove: ops/package/preremove, postremove: ops/package/postremove }
  rpm:
    scripts: { preinstall: ops/package/preinstall, postinstall: ops/package/postinstall, preremove: ops/package/preremove, postremove: ops/package/postremove }
  apk:
    scripts: { preinstall: ops/package/preinstall.apk, preremove: ops/package/preremove.apk }
apk:
  scripts: { preupgrade: ops/package/preinstall, postupgrade: ops/package/postupgrade.apk }
