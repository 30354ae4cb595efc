package operators

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// settings are the flags that a variable or a settings file can give, besides --config and --json.
// Add none that destroys data or overrides a refusal.
var settings = map[string]string{
	"distrifs":                "credentials master",
	"distrifs cp":             "no-clobber update",
	"distrifs down":           "dir",
	"distrifs init":           "dir",
	"distrifs join":           "name token-file",
	"distrifs mirror":         "every keep once rate source target source-credentials target-credentials",
	"distrifs mirror forget":  "source-credentials target-credentials",
	"distrifs mirror promote": "target-credentials",
	"distrifs mirror status":  "source-credentials target-credentials",
	"distrifs mirror verify":  "source-credentials target-credentials",
	"distrifs mkdir":          "parents",
	"distrifs restore":        "cluster dir",
	"distrifs setup":          "advertise disk join mount",
	"distrifs token create":   "export name read-only role root-squash ttl uses",
	"distrifs up": `chunk-size chunkservers detach dir http log-format log-level masters mount no-restart
		port replicas secure`,
	"distrifs-master": `advertise backup-dir backup-every backup-keep certificate-lifetime checkpoint-bytes
		checkpoint-every chunk-size credentials dead-after dir http http-cert http-key initial-feature-level
		join lease-time listen log-format log-level min-replicas pprof reclaim-time renumber repair-delay
		repair-rate repair-streams replicas require-formatted root-owner secure session-timeout`,
	"distrifs-chunkd": `advertise checksum-cache credentials dir host http label listen log-format log-level
		master open-chunks pprof rack require-formatted scrub-period`,
	"distrifs-mount": `cache-dir cache-size credentials dial-timeout foreground hard http io-timeout log-file
		log-format log-level memory-limit ops-limit options pprof read-limit sloppy write-limit`,
	"mount.distrifs": "options sloppy",
}

func TestEverySettingIsIntended(t *testing.T) {
	// In a man page, a command has a heading, and a setting shows its variable.
	item := regexp.MustCompile(`(?m)^\.SS ([a-z -]+[a-z])|\[\$DISTRIFS_(\w+)\]`)
	found := map[string][]string{}
	for command, program := range map[string]string{
		"distrifs": "distrifs", "distrifs-master": "distrifs-master", "distrifs-chunkd": "distrifs-chunkd",
		"distrifs-mount": "distrifs-mount", "mount.distrifs": "distrifs-mount", "umount.distrifs": "distrifs-mount",
	} {
		link := filepath.Join(t.TempDir(), command)
		expect.NoError(t, os.Symlink(cluster.Binary(t, program), link))
		page, err := exec.Command(link, "--generate", "man").Output()
		expect.NoError(t, err)
		for _, match := range item.FindAllStringSubmatch(strings.ReplaceAll(string(page), `\-`, "-"), -1) {
			if name := strings.ToLower(strings.ReplaceAll(match[2], "_", "-")); name == "" {
				command, _, _ = strings.Cut(match[1], " --")
			} else if name != "config" && name != "json" {
				found[command] = append(found[command], name)
			}
		}
	}
	for command, names := range found {
		slices.Sort(names)
		if want := slices.Sorted(strings.FieldsSeq(settings[command])); !slices.Equal(names, want) {
			t.Errorf("%s has the settings %q, want %q", command, names, want)
		}
	}
	if len(found) != len(settings) {
		t.Errorf("%d commands have settings, want %d", len(found), len(settings))
	}
}

// The manual has no list of the servers' settings, because it leaves them to the help.
func TestHelpExplainsEverySettingOfTheServers(t *testing.T) {
	for _, server := range []string{"distrifs-master", "distrifs-chunkd"} {
		help, err := exec.Command(cluster.Binary(t, server), "--help").Output()
		expect.NoError(t, err)
		explained := matches(`(?m)^ +--([a-z-]+)(?: \S+)?  +[a-zA-Z]\S* \S`, string(help))
		for _, name := range strings.Fields(settings[server]) {
			if !slices.Contains(explained, name) {
				t.Errorf("%s --help does not explain --%s", server, name)
			}
		}
	}
}
