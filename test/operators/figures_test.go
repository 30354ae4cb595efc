package operators

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func fetch(t *testing.T, url string) string {
	t.Helper()
	reply, err := http.Get(url)
	expect.NoError(t, err)
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	expect.NoError(t, err)
	return string(text)
}

// figures holds what each report says of each quantity.
type figures map[string]map[string]string

// find takes the figures from a report by patterns, in which # stands for the figure.
func (f figures) find(t *testing.T, report, text string, patterns map[string]string) {
	t.Helper()
	for quantity, pattern := range patterns {
		match := regexp.MustCompile("(?ms)" + strings.Replace(pattern, "#", `(\d[\d.e+]*(?: [KMGTP]?i?B)?)`, 1)).FindStringSubmatch(text)
		if match == nil {
			t.Fatalf("%s does not give the %s:\n%s", report, quantity, text)
		}
		if n, err := strconv.ParseFloat(match[1], 64); err == nil && strings.HasSuffix(quantity, "space") {
			match[1] = humanize.IBytes(uint64(n))
		}
		if f[quantity] == nil {
			f[quantity] = map[string]string{}
		}
		f[quantity][report] = match[1]
	}
}

func TestEveryReportGivesTheSameFigures(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, Open: true, MasterArgs: withPage})
	m := c.Mount()
	// Hard links are one file, and the client reserves chunks that hold nothing.
	c.Shell(m.Path, `mkdir d gone; rmdir gone; for i in $(seq 40); do echo $i >d/$i; done; ln d/1 link; ln -s d symlink; : >empty; sync d/* .`)
	status, err := c.Status()
	expect.NoError(t, err)
	page := "http://" + status.Masters[0].WebAddress

	// Other programs change the free space of the chunkservers' disks, so one round may not agree.
	cluster.Until(t, webLimit, "the reports agree", func() (err error) {
		f := figures{}
		var fs unix.Statfs_t
		expect.NoError(t, unix.Statfs(m.Path, &fs))
		f.find(t, "statfs", fmt.Sprint(fs.Blocks*uint64(fs.Bsize), "/", fs.Bavail*uint64(fs.Bsize)), map[string]string{"total space": "#/", "free space": "/#"})
		f.find(t, "df", tool(t, c, 0, "", "df", "--json"), map[string]string{"total space": `"total_bytes": #`, "free space": `"free_bytes": #`})
		f.find(t, "policy get", tool(t, c, 0, "", "policy", "get", ":/"), map[string]string{"free space": "^available +#", "chunks": "^data .*? in # chunks", "files": " of # files"})
		f.find(t, "fsck", tool(t, c, 0, "", "fsck"), map[string]string{"files": "# files", "directories": "# directories", "chunks": "# chunks"})
		text := tool(t, c, 0, "", "status")
		f.find(t, "status", text, map[string]string{
			"total space": "^space +#", "free space": `^space .*?\), # free`, "files": "# regular", "directories": "# directories", "chunks": "^chunks +#",
		})
		_, sessions, _ := strings.Cut(text, "\nsession ")
		f["clients"] = map[string]string{"status": fmt.Sprint(strings.Count(sessions, "\n") - 1)}
		f.find(t, "status --json", tool(t, c, 0, "", "status", "--json"), map[string]string{
			"total space": `^  "usable".*?"total_bytes": #`, "free space": `^  "usable".*?"free_bytes": #`,
			"files": `"files": #`, "directories": `"directories": #`, "chunks": `"committed": #`,
		})
		f.find(t, "the metrics", fetch(t, page+"/metrics"), map[string]string{
			"total space": "^distrifs_cluster_size_bytes #", "free space": "^distrifs_cluster_free_bytes #", "chunks": "^distrifs_cluster_chunks #",
			"files": `type="file"} #`, "directories": `type="directory"} #`, "clients": "^distrifs_cluster_sessions #",
		})
		var state struct {
			Cluster struct {
				Facts []struct{ Name, Value, Note string }
			}
		}
		expect.NoError(t, json.Unmarshal([]byte(fetch(t, page+"/api/state")), &state))
		f.find(t, "the page", fmt.Sprint(state), map[string]string{
			"total space": "Free space .*? of #", "free space": "Free space #", "chunks": "{Chunks #",
			"files": "{Files #", "directories": "directories: #", "clients": "{Clients #",
		})
		f.find(t, "the truth", "41 2 40 1", map[string]string{"files": "^#", "directories": "^41 #", "chunks": " 2 #", "clients": "#$"})
		for quantity, reports := range f {
			for _, figure := range reports {
				if figure != reports["status"] {
					err = errors.Join(err, fmt.Errorf("%s: %v", quantity, reports))
					break
				}
			}
		}
		return err
	})
	tool(t, c, 0, "(40 chunks)", "maintenance", "1", "on")
}

func TestOneReplicaIsPointedOut(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Memory: true})
	tool(t, c, 0, "", "mkdir", ":/db")
	if out := tool(t, c, 0, "replicas 2", "policy", "set", ":/db", "--replicas", "2"); strings.Contains(out, "warning") {
		t.Errorf("two replicas gave %s", out)
	}
	tool(t, c, 0, "warning: /db: with one replica", "policy", "set", ":/db", "--replicas", "1")
	write(t, dial(t, c, "writer"), "/db/file", 100)
	cluster.Until(t, webLimit, "health names the directory", func() error {
		if out := tool(t, c, 0, "/db (replicas 1", "health"); !strings.Contains(out, "keeps only one replica: /db") {
			return errors.New(out)
		}
		return nil
	})
}
