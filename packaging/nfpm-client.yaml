# The part of nfpm.yaml that a client needs. The full package stays one file that installs by itself,
# so the two conflict.
name: distrifs-client
arch: ${ARCH}
version: ${VERSION}
section: admin
priority: optional
maintainer: DistriFS developers <distrifs@users.noreply.github.com>
homepage: https://github.com/distrifs/distrifs
license: Apache-2.0
description: |-
  Fault-tolerant distributed POSIX filesystem (client)
  Contains the FUSE client, its mount helpers and the distrifs tool. The
  package distrifs contains these and the servers.
recommends: [fuse3]
conflicts: [distrifs]
deb: {compression: "gzip:6"}
rpm: {compression: "gzip:6"}
scripts:
  postinstall: scripts/postinstall-client
contents:
  - {src: tree/bin/distrifs, dst: /usr/bin/}
  - {src: tree/bin/distrifs-mount, dst: /usr/bin/}
  - {src: tree/lib/systemd/system-generators/*, dst: /usr/lib/systemd/system-generators/}
  - {src: tree/share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: tree/share/man/man8/*mount*, dst: /usr/share/man/man8/}
  - {src: "tree/share/bash-completion/completions/{distrifs,distrifs-mount}", dst: /usr/share/bash-completion/completions/}
  - {src: "tree/share/fish/vendor_completions.d/{distrifs,distrifs-mount}.fish", dst: /usr/share/fish/vendor_completions.d/}
  - {src: "tree/share/zsh/site-functions/_{distrifs,distrifs-mount}", dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: "tree/share/zsh/site-functions/_{distrifs,distrifs-mount}", dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {src: tree/share/doc/distrifs, dst: /usr/share/doc/distrifs-client, type: tree}
  - {dst: /etc/distrifs, type: dir}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/mount.distrifs, type: symlink}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/mount.fuse.distrifs, type: symlink}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/umount.distrifs, type: symlink}
  - {src: ../bin/distrifs-mount, dst: /usr/sbin/umount.fuse.distrifs, type: symlink}
