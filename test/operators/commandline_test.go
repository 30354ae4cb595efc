package operators

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// commandLines run in order, in a shell, against one cluster. $M is its master and the default;
// $D is an empty directory. Exit codes and streams are those of the first release.
var commandLines = []struct {
	line string
	code int
	want string // in standard output if code is 0, otherwise in the only line of standard error
}{
	// Help and version ignore the environment and missing operands.
	{"distrifs --help", 0, "decommission"},
	{"distrifs -h", 0, "decommission"},
	{"distrifs help", 0, "decommission"},
	{"distrifs help help", 0, "decommission"},
	{"distrifs --help nonsense", 0, "decommission"},
	{"distrifs help cp", 0, "--preserve"},
	{"distrifs help cp -r a b", 0, "--preserve"},
	{"distrifs help --master $M cp", 0, "--preserve"},
	{"distrifs cp -h", 0, "--preserve"},
	{"distrifs cp a --help", 0, "--master"},
	{"distrifs ls -l --help", 0, "--long"},
	{"DISTRIFS_PORT=bad distrifs up --help", 0, "DISTRIFS_LOG_LEVEL"},
	{"distrifs --version", 0, "distrifs "},
	{"distrifs --version nonsense", 0, "distrifs "},
	{"distrifs cp --version", 0, "distrifs "},
	{"distrifs-master --version", 0, "distrifs-master "},
	{"distrifs-master -h", 0, "--chunk-size"},
	{"distrifs-chunkd --version", 0, "distrifs-chunkd "},
	{"distrifs-chunkd --help", 0, "--scrub-period"},
	{"distrifs-mount --version", 0, "distrifs-mount "},
	{"distrifs-mount --help", 0, "local_locks"},
	{"mount.distrifs --version", 0, "mount.distrifs "},
	{"umount.fuse.distrifs -h", 0, "--lazy"},

	// Flags go before or after operands, and override the environment.
	{"distrifs mkdir :/a/b -p", 0, ""},
	{"DISTRIFS_PARENTS=true distrifs mkdir :/a/b", 0, ""},
	{"DISTRIFS_PARENTS=true distrifs mkdir --parents=false :/a/b", 1, "exists"},
	{"DISTRIFS_MASTER=bad distrifs --master $M ls", 0, "a\n"},
	{"DISTRIFS_MASTER=bad distrifs ls :/a --master=$M", 0, "b\n"},
	{"DISTRIFS_HELP=1 DISTRIFS_VERSION=1 DISTRIFS_LONG= distrifs ls", 0, "a\n"},
	{"distrifs ls :/a -lR", 0, "drwx"},
	{"distrifs -- ls -l", 0, "drwx"},
	{"distrifs --help=false ls", 0, "a\n"},
	{"DISTRIFS_JSON=1 distrifs status", 0, `"under_replicated"`},
	{"distrifs rm -f", 0, ""},

	// Only the command line destroys data.
	{"DISTRIFS_RECURSIVE=true distrifs rm :/a 2>&1; distrifs stat :/a/b >/dev/null", 0, "ignoring DISTRIFS_RECURSIVE: --recursive is not a setting"},
	{"distrifs --config <(echo DISTRIFS_RECURSIVE=true) rm :/a", 1, "pass it on the command line"},
	{"DISTRIFS_FORCE=no DISTRIFS_SECURE=false distrifs rm :/missing", 1, "/missing"},

	// A mirror's service has only a settings file.
	{`distrifs mirror --once --json --config <(echo "SOURCE=:/a"; echo "TARGET=:/copy") 2>/dev/null`, 0, `"snapshot"`},
	{"distrifs mirror --config <(echo DISTRIFS_EVRY=1m)", 1, "did you mean DISTRIFS_EVERY?"},
	{"distrifs mirror --config <(echo SOURCE=:/a)", 1, "expected SOURCE TARGET"},

	// Operands may begin with a dash or be the name of a command.
	{"echo dash >-f; distrifs cp -- -f :/-f", 0, ""},
	{"distrifs cp :/-f -", 0, "dash\n"},
	{"distrifs cp :/-f ./-", 0, ""},
	{"distrifs cp - :/help", 1, "./-"},
	{"distrifs cp ./- :/help", 0, ""},
	{"distrifs cp :/help help", 0, ""},
	{"distrifs cp help :/a", 0, ""},
	{"distrifs cat :/a/help", 0, "dash\n"},
	{"distrifs cp -j :/x", 1, "'j'"},
	{"distrifs -- cp rm :/a/help", 1, "no such file"},

	{"distrifs", 1, "missing command"},
	{"distrifs --master $M", 1, "missing command"},
	{"distrifs stauts", 1, "did you mean status"},
	{"distrifs decom 1", 1, "did you mean decommission?"},
	{"distrifs help stauts", 1, `unknown command "stauts"`},
	{"distrifs completion bash", 1, `unknown command "completion"`},
	{"distrifs '' ls", 1, `unknown command ""`},
	{"distrifs -v", 1, "'v'"},
	{"distrifs -rf rm :/a", 1, "'r'"},
	{"distrifs --json status", 1, "unknown flag: --json"},
	{"distrifs status --master", 1, "needs an argument: --master"},
	{"distrifs status now", 1, `unexpected argument "now"; see 'distrifs status --help'`},
	{"distrifs cp :/a", 1, "expected SRC... DST"},
	{"distrifs maintenance 1 maybe", 1, "expected on or off"},
	{"distrifs maintenance 1 on --for soon", 1, "--for"},
	{"distrifs feature-level 0", 1, "invalid feature level"},
	{"DISTRIFS_PORT=bad distrifs up --dir $D", 1, "DISTRIFS_PORT"},
	{"distrifs down --dir $D", 1, "no cluster found"},
	{"distrifs-master", 1, "--dir is required"},
	{"distrifs-master help", 1, `unexpected argument "help"`},
	{"distrifs-master --chunk-size big", 1, "64MiB"},
	{"DISTRIFS_LOG_LEVEL=loud distrifs-master", 1, "DISTRIFS_LOG_LEVEL"},
	{"distrifs-chunkd", 1, "--dir is required"},
	{"distrifs-chunkd --dir $D --listen no:where", 1, "HOST:PORT"},
	{"distrifs-mount $M", 1, "MOUNTPOINT"},
	{"distrifs-mount $M $D -o nonsense", 1, "nonsense"},

	// The conventions of mount(8) and umount(8). With -f, the mount helper mounts nothing.
	{"mount.distrifs $M $D -sfnv -o rw,nonsense -t fuse.other", 0, ""},
	{"mount.fuse.distrifs -f -- $M -dir", 0, ""},
	{"mount.distrifs -f help $D", 0, ""},
	{"mount.distrifs -f completion $D", 0, ""},
	{"mount.distrifs -f $M $D -o nonsense", 1, "nonsense"},
	{"mount.distrifs -f $M $D extra", 1, "extra"},
	{"DISTRIFS_IO_TIMEOUT=bad mount.distrifs -f $M $D", 32, "DISTRIFS_IO_TIMEOUT"},
	{"umount.distrifs", 1, "MOUNTPOINT"},
	{"umount.distrifs $D -nv", 32, "unmount"},

	// Messages name their cause once, in the user's terms. $C is the port of a chunkserver.
	{"distrifs top -n -1", 1, "flag: expected a whole number, 0 or more;"},
	{"DISTRIFS_PORT=x distrifs up", 1, "flag: expected a whole number"},
	{"distrifs token create --uses 5000000000", 1, "flag: the number is out of range;"},
	{"cd $D; distrifs cp - :/stdin <.", 1, "read /dev/stdin: is a directory\n"},
	{"distrifs maintenance localhost:$C on --for 7d", 0, "in maintenance for 7d\n"},
	{"distrifs maintenance localhost:$C off", 0, "no longer"},
}

func TestCommandLines(t *testing.T) {
	c := cluster.Start(t, cluster.Options{})
	bin, work := t.TempDir(), t.TempDir()
	for program, names := range map[string][]string{
		"distrifs": nil, "distrifs-master": nil, "distrifs-chunkd": nil,
		"distrifs-mount": {"mount.distrifs", "mount.fuse.distrifs", "umount.distrifs", "umount.fuse.distrifs"},
	} {
		for _, name := range append(names, program) {
			expect.NoError(t, os.Symlink(cluster.Binary(t, program), filepath.Join(bin, name)))
		}
	}
	env := []string{"PATH=" + bin, "M=" + c.Master.Address, "DISTRIFS_MASTER=" + c.Master.Address, "D=" + t.TempDir()}
	_, port, _ := strings.Cut(c.Chunkservers[0].Address, ":")
	env = append(env, "C="+port, "DISTRIFS_CREDENTIALS_PATH="+c.AdminDir())
	for _, test := range commandLines {
		var stdout, stderr bytes.Buffer
		ctx, cancel := context.WithTimeout(t.Context(), cluster.JobLimit)
		cmd := exec.CommandContext(ctx, "bash", "-c", test.line)
		cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = work, env, &stdout, &stderr
		err := cmd.Run()
		cancel()
		ok := stderr.Len() == 0 && strings.Contains(stdout.String(), test.want)
		if test.code != 0 {
			ok = stdout.Len() == 0 && strings.Contains(stderr.String(), test.want) && strings.Count(stderr.String(), "\n") == 1
		}
		if !ok || cmd.ProcessState.ExitCode() != test.code {
			t.Errorf("%s: %v, stdout %q, stderr %q; want exit status %d and %q", test.line, err, &stdout, &stderr, test.code, test.want)
		}
	}
}

func TestMessagesOfASmallCluster(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 2, Memory: true, Open: true})
	const notMaster = "the port is not a master's"
	wrong := " --master " + c.Chunkservers[0].Address
	for line, want := range map[string]string{
		"ls :/" + wrong: notMaster, "top" + wrong: notMaster, "token create --role client" + wrong: notMaster,
		"decommission 1 --master " + c.Master.Address: ": 1 chunkserver would remain for 2 replicas",
	} {
		out, err := c.Command("/", cluster.Binary(t, "distrifs"), strings.Fields(line)...).Wait(cluster.JobLimit)
		if err == nil || !strings.Contains(out, want) || strings.Contains(out, "no answer") {
			t.Errorf("%s: %v, %q; want %q without a wait", line, err, out, want)
		}
	}
}
