package lint

import (
	"slices"
	"strings"
	"testing"
)

// layers orders the internal packages of each component from the bottom up. A package
// may import only packages of earlier rows, and never the package that wires them together.
var layers = map[string][][]string{
	"client": {
		{"budget", "expiring", "wire", "window", "retry", "stride", "commit", "kernelcache", "diskcache"},
		{"session", "chunkmap", "atime"},
		{"credit", "writeback", "filelock", "replica", "readahead", "datacache", "unsynced"},
		{"metacache", "openfile", "claim"},
		{"dirprefetch", "datarpc", "recovery"},
		{"view", "parts"},
	},
	"chunk": {
		{"chunkfile", "lease"},
		{"datadir"},
		{"identity", "index"},
		{"replica"},
		{"store", "scrub", "transfer", "backups"},
		{"restore"},
		{"agent", "chunktest"},
	},
	"cmd/distrifs": {
		{"accounts"},
		{"output", "login", "proc", "logfile", "mountpoint", "confirm"},
		{"control", "render", "clusterdir"},
		{"remote", "selfservice"},
		{"endpoint", "localauth", "volumepath"},
		{"supervisor"},
		{"volume", "local", "files", "transfer", "inspect", "inquiry", "admin", "security", "backup", "policy", "fsck", "bench", "snapshot", "trash", "mirror", "warm"},
		{"setup", "hosts"},
	},
	"fusefs": {
		{"backend", "procfs", "mountpoint", "transport", "mapped", "limit"},
		{"authz", "coherence", "observe", "sentinel"},
		{"probe"},
	},
	"meta": {
		{"event", "state"},
		{"consensus"},
		{"activity", "wire", "store", "peer", "health", "chunklock", "command", "watch", "slots", "backups"},
		{"access", "paths"},
		{"security", "membership", "session", "feature", "timeouts", "aging", "freshness", "chain", "gc", "datanode", "reconcile", "reach", "nodetest"},
		{"coding", "quota", "fence", "scrub", "space"},
		{"trim", "durability"},
		{"coherence", "writeback", "repair"},
		{"admin", "policy"},
		{"snapshot", "trash", "treeremoval", "mirror"},
	},
}

// layerOf returns the row of a package in tree, or -1. A subpackage shares its parent's row.
func layerOf(tree, dir string) (name string, row int) {
	name, _, _ = strings.Cut(strings.TrimPrefix(dir, tree+"/internal/"), "/")
	return name, slices.IndexFunc(layers[tree], func(names []string) bool { return slices.Contains(names, name) })
}

// importsUpward reports whether an import by an internal package of tree breaks the order.
func importsUpward(tree, dir, imported string) bool {
	if !within(imported, tree+"/internal") {
		return imported == tree
	}
	name, row := layerOf(tree, dir)
	importedName, importedRow := layerOf(tree, imported)
	isHelper := dir != tree+"/internal/"+name // test helpers may use the helpers of their row
	return name != importedName && (importedRow > row || importedRow == row && !isHelper)
}

func TestInternalPackagesAreLayered(t *testing.T) {
	for _, p := range packages(t) {
		tree, _, ok := strings.Cut(p.folder(), "/internal/")
		if !ok || layers[tree] == nil {
			continue
		}
		if _, row := layerOf(tree, p.folder()); row < 0 {
			t.Errorf("%s has no layer; add it to test/lint/layers_test.go and its component's README.md", p.folder())
			continue
		}
		for _, path := range p.Imports {
			if imported := strings.TrimPrefix(path, module+"/"); importsUpward(tree, p.folder(), imported) {
				t.Errorf("%s imports %s, which is not in a lower layer; define an interface instead", p.folder(), imported)
			}
		}
	}
}

func TestLayerRules(t *testing.T) {
	for _, c := range []struct {
		from, to string
		upward   bool
	}{
		{"meta/internal/repair", "meta/internal/chain", false},
		{"meta/internal/chain", "meta/internal/repair", true},
		{"meta/internal/chain", "meta/internal/session", true},
		{"meta/internal/chain", "meta", true},
		{"meta/internal/chain", "meta/wal", false},
		{"meta/internal/store/storetest", "meta/internal/store", false},
		{"meta/internal/store/storetest", "meta/internal/chain", true},
	} {
		if got := importsUpward("meta", c.from, c.to); got != c.upward {
			t.Errorf("%s importing %s: upward is %v, want %v", c.from, c.to, got, c.upward)
		}
	}
}
