package remote

import (
	"os"
	"path"
	"regexp"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// Location is a local or remote path from the command line.
type Location struct {
	Text   string // as the user wrote it
	Master string // host:port, or a list of them; empty: local
	Path   string // remote paths are absolute; never cleaned, since "link/.." is not "."
	IsDir  bool   // it ends in a slash, so it must be a directory

	anchor *anchor // for a local path inside a mount
}

func (l Location) IsRemote() bool { return l.Master != "" }

// IsInMount reports whether it is a local path that its mount allows the command to use.
func (l Location) IsInMount() bool { return l.anchor != nil && l.anchor.err == nil }

func (l Location) String() string { return l.Text }

// Base returns the name that a copy or move into a directory takes.
func (l Location) Base() string {
	if l.anchor != nil {
		return path.Base(l.Text)
	}
	return path.Base(l.Path)
}

// Join is path.Join without its cleaning, which changes the meaning of a path with symlinks.
func Join(dir, name string) string { return strings.TrimRight(dir, "/") + "/" + name }

// Parent is path.Dir without its cleaning.
func Parent(name string) string {
	dir, _ := path.Split(strings.TrimRight(name, "/"))
	return dir + "."
}

// DisplayPath cleans a path for output if that keeps its meaning.
func DisplayPath(name string) string {
	if strings.Contains(name+"/", "/../") {
		return name
	}
	return path.Clean(name)
}

// relativeRemote matches HOST:PORT:name and :name. A port has three digits or more here, so that a
// name with a time of day in it stays local.
var relativeRemote = regexp.MustCompile(`(?s)^((?:[^/]*,)?(?:[\w.-]+|\[[^/]+\]):[1-9]\d{2,4})?:(.*)$`)

// Parse tells HOST:PORT:/path, HOST:/path and :/path from local paths. Several hosts are
// separated by commas. HOST:PORT:path and :path start at the root too, unless a local file has that
// name. Any local path can be written with ./ in front.
func Parse(text, defaultMaster string) Location {
	local := Location{Text: text, Path: text, IsDir: strings.HasSuffix(text, "/")}
	host, rest, ok := strings.Cut(text, ":/")
	if !ok || strings.Contains(host, "/") {
		match := relativeRemote.FindStringSubmatch(text)
		if match == nil || text == ":" {
			return local
		}
		first, _, _ := strings.Cut(text, "/")
		if _, err := os.Lstat(first); err == nil {
			return local
		}
		host, rest = match[1], match[2]
	}
	l := Location{Text: text, Path: "/" + strings.TrimLeft(rest, "/"), IsDir: local.IsDir}
	if l.Master = defaultMaster; host != "" {
		l.Master = withDefaultPorts(host)
	}
	return l
}

// withDefaultPorts completes a list of hosts. An invalid list is left for client.Dial to report.
func withDefaultPorts(list string) string {
	if masters, err := cli.ParseMasters(list); err == nil {
		return masters
	}
	return list
}

// ParseAll parses operands that must all be remote paths or inside mounts.
func ParseAll(texts []string, defaultMaster string, use Use) ([]Location, error) {
	list := make([]Location, len(texts))
	for i, text := range texts {
		if text == "" { // an unset variable, for which the root is no good suggestion
			return nil, cli.Usagef("the path is empty")
		}
		l, ok := Parse(text, defaultMaster), true
		if !l.IsRemote() {
			l, ok = InMount(l, use)
		}
		if !ok {
			suggestion := ":" + path.Clean("/"+text[strings.LastIndex(text, ":")+1:])
			return nil, cli.Usagef("%s is not a remote path: use HOST:PORT:/path, or %s for the master at %s, or a path inside a mount",
				text, suggestion, defaultMaster)
		}
		list[i] = l
	}
	return list, nil
}
