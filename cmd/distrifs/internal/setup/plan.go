//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
)

// plan holds what the checks have found, and the steps that follow from it.
type plan struct {
	options
	master, chunkd *server
	credentials    map[auth.Role]*auth.Credentials // those that the host had at the start
	fstab          fstab

	cluster   string   // its ID; empty while it is yet to be created
	masters   []string // including this host's
	down      []string // the other hosts' masters that do not serve
	loss      string   // what an undo destroys beyond this host
	hasMaster bool     // this run is to leave a master running here

	notes []string
	steps []step
}

type step struct {
	text string
	take func(context.Context) error
}

// prepare makes all checks and lists the steps. It changes nothing.
func (p *plan) prepare(ctx context.Context) (err error) {
	if clusterdir.Exists(undoMark) {
		return errors.New("an undo was interrupted; finish it with 'distrifs setup --undo'")
	}
	if p.fstab, err = readFstab(fstabFile); err != nil {
		return err
	}
	stages := []func(context.Context) error{p.readServers, p.readCredentials, p.findCluster}
	if len(p.disks) > 0 {
		stages = append(stages, p.checkServer, p.planMaster, p.planChunkserver, p.planTakeover)
	}
	if p.mount != "" {
		stages = append(stages, p.planMount)
	}
	for _, stage := range stages {
		if err := stage(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) add(text string, take func(context.Context) error) {
	p.steps = append(p.steps, step{text, take})
}

func (p *plan) addCommand(words ...string) {
	p.add(printable.Words(words...), func(ctx context.Context) error {
		_, err := execute(ctx, words...)
		return err
	})
}

func (p *plan) notef(format string, args ...any) {
	p.notes = append(p.notes, fmt.Sprintf(format, args...))
}

// execute runs a program without this shell's DISTRIFS_ variables, which it would not have at boot.
func execute(ctx context.Context, words ...string) (string, error) {
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DISTRIFS_") })
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil && text != "" {
		err = fmt.Errorf("%s (%w)", text, err)
	}
	return text, err
}

func hasSystemd() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}
