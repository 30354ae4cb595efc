package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	err := dispatch(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		if exit, ok := err.(*exec.ExitError); !ok || !exit.Exited() { // else the inner process has reported it
			fmt.Fprintln(os.Stderr, "bench-peers:", err)
		}
		os.Exit(1)
	}
}

func dispatch(ctx context.Context, args []string) error {
	if len(args) > 0 && args[0] == "disks" {
		return benchDisks(ctx, args[1:])
	}
	o, err := parseOptions(args, os.Stderr)
	switch {
	case err != nil:
		return err
	case o.render && len(o.files) == 0:
		return renderDocs(".")
	case o.render:
		for _, file := range o.files {
			if err := report(file, o.publish); err != nil {
				return err
			}
		}
		return nil
	case !inSandbox():
		return runInSandbox(ctx, o.store)
	}
	dir, err := enterSandbox(o.paths())
	if err != nil {
		return err
	}
	for ; o != nil; o = o.next {
		if err := measureAll(ctx, o, dir); err != nil {
			return err
		}
		if err := report(o.out, o.publish); err != nil {
			return err
		}
	}
	return nil
}

// report prints the tables of a saved run, and optionally publishes them.
func report(file string, toDocs bool) error {
	r, err := loadResults(file)
	if err != nil {
		return err
	}
	fmt.Printf("\n%s\n%s", r.markdown(), r.scalingTable())
	if !toDocs {
		return nil
	}
	return publish(".", r)
}
