# packaging/build runs nfpm in a directory that holds the staged tree.
name: distrifs
arch: ${ARCH}
version: ${VERSION}
section: admin
priority: optional
maintainer: DistriFS developers <distrifs@users.noreply.github.com>
homepage: https://github.com/distrifs/distrifs
license: Apache-2.0
description: |-
  Fault-tolerant distributed POSIX filesystem
  Contains the master, the chunkserver, the FUSE client and the distrifs
  administration tool, with systemd units, alert rules and a dashboard.
recommends: [fuse3]
provides: [distrifs-client]
deb: {compression: "gzip:6"}
rpm: {compression: "gzip:6"}
overrides:
  deb:
    depends: [passwd]
    conflicts: [distrifs-client]
    replaces: [distrifs-client] # in an rpm, this would turn every client into a server
  rpm:
    depends: [/usr/sbin/useradd]
scripts:
  postinstall: scripts/postinstall
  preremove: scripts/preremove
  postremove: scripts/postremove
contents:
  - {src: tree/bin/*, dst: /usr/bin/}
  - {src: tree/lib/systemd/system/*, dst: /usr/lib/systemd/system/}
  - {src: tree/lib/systemd/system-generators/*, dst: /usr/lib/systemd/system-generators/}
  - {src: tree/share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: tree/share/man/man8/*, dst: /usr/share/man/man8/}
  - {src: tree/share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: tree/share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: tree/share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: tree/share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {src: tree/share/doc/distrifs, dst: /usr/share/doc/distrifs, type: tree}
  - {src: tree/share/distrifs, dst: /usr/share/distrifs, type: tree}
  - {dst: /etc/distrifs, type: dir}
  # Every server edits these, so dpkg would stop its upgrade with a question after any change of ours.
  # postinstall copies them instead.
  - {src: etc/*.conf, dst: /etc/distrifs/, type: config|noreplace, packager: rpm}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/mount.distrifs, type: symlink}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/mount.fuse.distrifs, type: symlink}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/umount.distrifs, type: symlink}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/umount.fuse.distrifs, type: symlink}
