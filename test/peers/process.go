package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// startLimit bounds each wait for a server or a mount.
const startLimit = 2 * time.Minute

// command prepares a program to run on a host, or beside this process if h is nil.
func (l *lab) command(ctx context.Context, h *host, args ...string) *exec.Cmd {
	if h != nil {
		args = append([]string{"nsenter", "--net=" + h.namespace()}, args...)
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	// The user's settings must not reach the servers.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "DISTRIFS_") || strings.HasPrefix(v, "CEPH_")
	})
	cmd.Env = append(cmd.Env, l.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // out of reach of the terminal's signals
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// run waits for a program and returns its standard output.
func (l *lab) run(h *host, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(l.ctx, startLimit)
	defer cancel()
	cmd := l.command(ctx, h, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, lastLines(string(out)+stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}

// runAll runs programs on a host until one fails.
func (l *lab) runAll(h *host, commands ...[]string) error {
	for _, args := range commands {
		if _, err := l.run(h, args...); err != nil {
			return err
		}
	}
	return nil
}

// daemon starts a program that runs until the lab stops. If it fails before, await reports that.
func (l *lab) daemon(h *host, name string, args ...string) error {
	log, err := os.Create(l.path(name + ".out"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := l.command(l.ctx, h, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	mayExit := new(atomic.Bool)
	h.mayExit = mayExit
	go func() {
		if err := cmd.Wait(); err != nil && l.ctx.Err() == nil && !mayExit.Load() {
			out, _ := os.ReadFile(log.Name())
			l.failure.Store(new(fmt.Errorf("%s: %w: %s", name, err, lastLines(string(out)))))
		}
	}()
	return nil
}

func lastLines(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-5):], "\n")
}

// await polls until check returns nil.
func (l *lab) await(what string, check func() error) error {
	start := time.Now()
	for {
		err := check()
		switch failure := l.failure.Load(); {
		case err == nil:
			return nil
		case l.ctx.Err() != nil:
			return context.Cause(l.ctx)
		case failure != nil:
			return fmt.Errorf("waiting for %s: %w", what, *failure)
		case time.Since(start) > startLimit:
			return fmt.Errorf("gave up waiting for %s: %w", what, err)
		}
		time.Sleep(min(10*time.Millisecond+time.Since(start)/10, 500*time.Millisecond))
	}
}

// awaitOutput polls until a program prints a text at least n times.
func (l *lab) awaitOutput(h *host, text string, n int, args ...string) error {
	return l.await(fmt.Sprintf("%q from %s", text, args[0]), func() error {
		out, err := l.run(h, args...)
		if err == nil && strings.Count(out, text) < n {
			return fmt.Errorf("it printed %q", lastLines(out))
		}
		return err
	})
}

// processesOn returns the pids of the processes on some hosts, including those that daemons forked.
func processesOn(hosts ...*host) (pids []int) {
	var namespaces []os.FileInfo
	for _, h := range hosts {
		if info, err := os.Stat(h.namespace()); err == nil {
			namespaces = append(namespaces, info)
		}
	}
	links, _ := filepath.Glob("/proc/[0-9]*/ns/net") // the pattern is valid
	for _, link := range links {
		pid, _ := strconv.Atoi(strings.Split(link, "/")[2])
		info, err := os.Stat(link)
		if err == nil && pid != os.Getpid() && slices.ContainsFunc(namespaces, func(n os.FileInfo) bool { return os.SameFile(n, info) }) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// kill ends every process on the lab's hosts. That also fails the calls that wait on its mounts.
func (l *lab) kill() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for start := time.Now(); time.Since(start) < startLimit; time.Sleep(20 * time.Millisecond) {
		pids := processesOn(l.hosts...)
		if len(pids) == 0 {
			return
		}
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
	}
}
