package auth

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/internal/ownmount"
	"github.com/distrifs/distrifs/proto"
)

const (
	// None, in place of a credentials directory, asks for an open connection.
	None = "none"
	// SystemDir is the default credentials directory of root and of the whole machine.
	SystemDir = "/etc/distrifs/credentials"
	// SearchVariable names the environment variable that replaces the default directories.
	SearchVariable = "DISTRIFS_CREDENTIALS_PATH"
)

// userDir returns a path in the user's configuration, or "". A mount from fstab has no $HOME.
func userDir(name string) string {
	dir, err := os.UserConfigDir()
	if err != nil {
		u, err := user.LookupId(strconv.Itoa(os.Geteuid()))
		if err != nil {
			return ""
		}
		dir = filepath.Join(u.HomeDir, ".config")
	}
	return filepath.Join(dir, "distrifs", name)
}

func defaultDirs() []string {
	if list := os.Getenv(SearchVariable); list != "" {
		return filepath.SplitList(list)
	}
	return slices.DeleteFunc([]string{userDir("credentials"), SystemDir}, func(dir string) bool { return dir == "" })
}

// DefaultDir returns where new credentials go unless the user names a directory.
func DefaultDir() (string, error) {
	switch dir := defaultDirs()[0]; {
	case os.Getenv(SearchVariable) != "":
		return dir, nil
	case os.Geteuid() == 0:
		return SystemDir, nil
	case dir == SystemDir:
		return "", errors.New("this user has no home directory; name a directory with --credentials")
	default:
		return dir, nil
	}
}

// localEntry returns the symlink that leads to the credentials for a master of a local cluster, or
// "" for any other address.
func localEntry(address string) string {
	host, port, _ := net.SplitHostPort(strings.TrimSpace(address))
	if _, err := strconv.ParseUint(port, 10, 16); err != nil || host != "localhost" && !net.ParseIP(host).IsLoopback() {
		return ""
	}
	return userDir(filepath.Join("local", port))
}

// SearchPath returns the default directories for a comma-separated list of masters.
func SearchPath(masters string) []string {
	var entries []string
	for address := range strings.SplitSeq(masters, ",") {
		entry := localEntry(address)
		if entry == "" || os.Getenv(SearchVariable) != "" {
			break
		}
		entries = append(entries, entry)
		if !ownmount.Contains(entry) {
			if target, _ := os.Readlink(entry); target == None {
				return entries
			}
		}
	}
	return append(entries, defaultDirs()...)
}

// RegisterLocal makes dir the user's default for a local cluster's masters. None hides the other
// defaults, and writes nothing if there are none.
func RegisterLocal(masters []string, dir string) error {
	hides := slices.ContainsFunc(defaultDirs(), func(dir string) bool { _, err := os.Stat(dir); return err == nil })
	return eachEntry(masters, func(entry string) error {
		if _, err := os.Lstat(entry); err == nil {
			if err := os.Remove(entry); err != nil {
				return err
			}
		}
		if dir == None && !hides {
			return nil
		}
		if err := os.MkdirAll(filepath.Dir(entry), 0o700); err != nil {
			return err
		}
		return os.Symlink(dir, entry)
	})
}

// UnregisterLocal undoes RegisterLocal, except where another cluster has registered since.
func UnregisterLocal(masters []string, dir string) error {
	return eachEntry(masters, func(entry string) error {
		if target, _ := os.Readlink(entry); target != dir {
			return nil
		}
		return os.Remove(entry)
	})
}

func eachEntry(masters []string, fn func(entry string) error) (err error) {
	for _, address := range masters {
		if entry := localEntry(address); entry != "" && os.Getenv(SearchVariable) == "" {
			err = errors.Join(err, fn(entry))
		}
	}
	return err
}

// find returns the first credentials in dirs that are wanted, or nil. Those that this user may not
// read are somebody else's.
func find(dirs []string, roles []Role, wanted func(*Credentials) bool) (*Credentials, error) {
	for _, dir := range dirs {
		for _, role := range roles {
			switch c, err := Load(File(dir, role)); {
			case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.ENOTDIR),
				errors.Is(err, ownmount.ErrInside):
			case err != nil:
				return nil, err
			case wanted(c):
				return c, checkRole(c, roles)
			}
		}
	}
	return nil, nil
}

func checkRole(c *Credentials, roles []Role) error {
	if slices.Contains(roles, c.Peer.Role) {
		return nil
	}
	return proto.E(proto.Invalid, "use credentials", c.Path, fmt.Sprintf("they have the role %s, and this needs %s", c.Peer.Role, rolesText(roles)))
}

func rolesText(roles []Role) string {
	var names []string
	for _, role := range roles {
		names = append(names, string(role))
	}
	return strings.Join(names, " or ")
}

// require loads the credentials that the user has named: a directory, or one of its files.
func require(path string, roles []Role) (*Credentials, error) {
	if err := ownmount.Check("read credentials", path); err != nil {
		return nil, err
	}
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		c, err := Load(path)
		if err != nil {
			return nil, err
		}
		return c, checkRole(c, roles)
	}
	for _, role := range roles {
		if c, err := Load(File(path, role)); err == nil {
			return c, checkRole(c, roles)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return nil, proto.E(proto.NotFound, "read credentials", path, fmt.Sprintf(
		"there are none for the role %s; get them with 'distrifs join', or use --credentials none for an open cluster", rolesText(roles)))
}
