package operators

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestNamesAreBytes(t *testing.T) {
	const odd = "caf\xe9 a,b\\c\n'$(false)\r\u00a0d"
	l := newLocal(t)
	l.dir, l.mount = l.dir+odd, l.mount+odd
	expect.NoError(t, os.Mkdir(l.mount, 0o755))
	summary := l.must("up", "--detach", "--dir", l.dir, "--mount", l.mount, l.portFlag(), "--chunkservers", "1", "--replicas", "1")
	l.Shell(l.mount, "mkdir "+printable.Word(odd)+"; sync "+printable.Word(odd))
	l.must("volume", "create", ":/"+odd)
	l.must("snapshot", "schedule", ":/"+odd, "--every", "1h", "--keep", "2")
	l.must("token", "create", "--role", "client", "--export", "/"+odd)
	l.must("files", "--chunkserver", "1", "--disk", filepath.Join(l.dir, "chunkserver-0"))

	for command, want := range map[string]string{
		"ls :/": "/" + odd, "volume list": "/" + odd, "snapshot schedule": "/" + odd, "token list": "/" + odd,
		"sessions list": l.mount, "status": filepath.Join(l.dir, "chunkserver-0"),
	} {
		out, found := l.must(append(strings.Fields(command), "--json")...), false
		for _, match := range regexp.MustCompile(`_base64": ("[^"]*")`).FindAllStringSubmatch(out, -1) {
			var exact []byte
			expect.NoError(t, json.Unmarshal([]byte(match[1]), &exact))
			found = found || strings.HasSuffix(string(exact), want)
		}
		if !found {
			t.Errorf("%s lacks %q: %s", command, want, out)
		}
	}

	stop := regexp.MustCompile(`stop: +distrifs (down .*)`).FindStringSubmatch(summary)
	if stop == nil {
		t.Fatalf("no command stops it: %s", summary)
	}
	if out, err := l.asUser("bash", "-c", `"$0" `+stop[1], cluster.Binary(t, "distrifs")).Wait(cluster.JobLimit); err != nil {
		t.Fatalf("%s: %v: %s", stop[1], err, out)
	}
	if names, err := os.ReadDir(l.mount); len(names) > 0 || len(l.members()) > 0 || err != nil {
		t.Errorf("after %s: the mount has %v, and %v run: %v", stop[1], names, l.members(), err)
	}
}
