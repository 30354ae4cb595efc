package main

import (
	"path/filepath"
	"strings"

	"github.com/distrifs/distrifs/internal/auth"
)

// hostDir stands for a directory of the client's own in -mount-options, such as that of a cache.
const hostDir = "%d"

func distrifs(name string, masters int, secure bool) *system {
	return &system{
		name: name, ours: true,
		version:   []string{"git", "describe", "--always"},
		start:     func(l *lab) error { return distrifsCluster{l, secure}.start(masters) },
		startData: func(l *lab, h *host) error { return distrifsCluster{l, secure}.startData(h) },
		mount: func(l *lab, h *host, dir string) error {
			return distrifsCluster{l, secure}.mount(h, dir)
		},
	}
}

// baseline is the reference set-up of the build in a directory.
func baseline(bin string) *system {
	s := distrifs("baseline", 1, false)
	s.baseline, s.version = bin, []string{filepath.Join(bin, "distrifs"), "--version"}
	return s
}

// distrifsWithQuota is the reference set-up with a quota and the trash on. It runs only if named.
func distrifsWithQuota() *system {
	s := distrifs(reference+"-quota", 1, false)
	start := s.start
	s.start = func(l *lab) error {
		if err := start(l); err != nil {
			return err
		}
		c := distrifsCluster{lab: l}
		_, err := c.run(c.meta[0], c.tool(admin, "quota", "set", ":/", "--bytes", "1T", "--inodes", "100M")...)
		if err == nil { // --max bounds the memory that the stores take
			_, err = c.run(c.meta[0], c.tool(admin, "trash", "set", ":/", "--keep", "24h", "--max", "1G")...)
		}
		return err
	}
	return s
}

type distrifsCluster struct {
	*lab
	secure bool
}

const admin = "admin"

func (c distrifsCluster) masters() string {
	var addresses []string
	for _, h := range c.meta {
		addresses = append(addresses, h.address)
	}
	return strings.Join(addresses, ",")
}

func (c distrifsCluster) credentials(identity string) string {
	if !c.secure {
		return auth.None
	}
	return c.path(identity, "credentials")
}

// program returns the command line of a program that runs as an identity.
func (c distrifsCluster) program(name, identity string, args ...string) []string {
	return append([]string{filepath.Join(c.bin, name), "--credentials", c.credentials(identity)}, args...)
}

func (c distrifsCluster) tool(identity string, args ...string) []string {
	return c.program("distrifs", identity, append([]string{"--master", c.masters()}, args...)...)
}

// enroll gives a host of a secure cluster its identity, unless it has one.
func (c distrifsCluster) enroll(h *host, role auth.Role) error {
	if !c.secure || exists(c.credentials(h.name)) {
		return nil
	}
	token, err := c.run(h, c.tool(admin, "token", "create", "--role", string(role), "--name", h.name)...)
	if err == nil {
		_, err = c.run(h, c.tool(h.name, "join", token)...)
	}
	return err
}

func (c distrifsCluster) start(masters int) (err error) {
	if c.meta, err = c.newHosts("meta", masters); err != nil {
		return err
	}
	first := c.meta[0]
	if c.secure {
		if _, err := c.run(first, c.tool(admin, "init", "--dir", c.path(first.name))...); err != nil {
			return err
		}
	}
	for i, h := range c.meta {
		args := c.program("distrifs-master", h.name, "--dir", c.path(h.name), "--listen", h.address)
		if !c.secure { // a baseline may be too old for the flag
			args = append([]string{"env", "DISTRIFS_SECURE=false"}, args...)
		}
		if h != first {
			args = append(args, "--join", first.address)
		}
		if err := c.enroll(h, auth.RoleMaster); err != nil {
			return err
		}
		if err := c.daemon(h, h.name, args...); err != nil {
			return err
		}
		role, n := `"leader"`, 1
		if h != first {
			role, n = `"follower"`, i
		}
		if err := c.awaitOutput(first, `"role": `+role, n, c.tool(admin, "masters", "list", "--json")...); err != nil {
			return err
		}
	}
	for _, h := range c.data {
		if err := c.startData(h); err != nil {
			return err
		}
	}
	return c.awaitOutput(first, `"alive": true`, len(c.data), c.tool(admin, "status", "--json")...)
}

func (c distrifsCluster) startData(h *host) error {
	if err := c.enroll(h, auth.RoleChunkserver); err != nil {
		return err
	}
	args := c.program("distrifs-chunkd", h.name, "--dir", c.path(h.name, "chunks"), "--master", c.masters(), "--listen", h.address)
	if h.disk != nil { // the scrub's reads would be counted
		args = append(args, "--scrub-period", "0")
	}
	return c.daemon(h, h.name, args...)
}

func (c distrifsCluster) mount(h *host, dir string) error {
	if err := c.enroll(h, auth.RoleClient); err != nil {
		return err
	}
	args := c.program("distrifs-mount", h.name, "-f", c.masters(), dir)
	if strings.Contains(c.extraOptions, hostDir) {
		if err := c.makeDirs(h.name + "/local"); err != nil {
			return err
		}
	}
	if options := strings.ReplaceAll(c.extraOptions, hostDir, c.path(h.name, "local")); options != "" {
		args = append(args, "-o", options)
	}
	return c.daemon(h, h.name, args...)
}
