package files

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/errpaths"
	"github.com/distrifs/distrifs/internal/tools/treelist"
	"github.com/distrifs/distrifs/proto"
)

// lister is one run of ls.
type lister struct {
	long, recursive, human, dots, directories bool
	byTime, bySize, reverse                   bool
	failures                                  failures         // of the current operand
	tree                                      *treelist.Lister // likewise
	out                                       *bufio.Writer
	headings                                  bool // name each directory before its entries
	printed                                   bool // the next heading needs a blank line before it
	asJSON                                    *bool
	files                                     []fileInfo // for JSON
}

// ListCommand returns 'distrifs ls'.
func ListCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "ls [PATH...]",
		Short: "List directories",
		Args:  cli.Args(0, -1),
		Long:  "List remote directories like ls(1), sorted, one name per line. The default PATH is :/.",
		Example: `distrifs ls
distrifs ls -l -R localhost:9420:/docs`,
	}
	l := &lister{}
	flags := c.Flags()
	flags.BoolVarP(&l.long, "long", "l", false, "also show mode, link count, owner, group, size and modification time")
	flags.BoolVarP(&l.recursive, "recursive", "R", false, "list subdirectories recursively")
	flags.BoolVarP(&l.human, "human-readable", "h", false, "with -l, show sizes like 1.5K and 20M")
	flags.BoolVarP(&l.dots, "all", "a", false, "also list . and ..; other hidden names are always listed")
	flags.BoolVarP(&l.directories, "directory", "d", false, "list directories themselves, not their entries")
	flags.BoolVarP(&l.byTime, "by-time", "t", false, "sort by modification time, newest first")
	flags.BoolVarP(&l.bySize, "by-size", "S", false, "sort by size, largest first")
	flags.BoolVarP(&l.reverse, "reverse", "r", false, "reverse the order")
	flags.BoolP("almost-all", "A", false, "accepted for compatibility with ls; this is the default")
	flags.BoolP("one-per-line", "1", false, "accepted for compatibility with ls; this is the default")
	l.asJSON = output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		args = cli.OrDefault(args, ":/")
		l.out = bufio.NewWriter(output.Stdout(ctx))
		l.headings = (len(args) > 1 || l.recursive) && !*l.asJSON
		use := remote.FollowDir
		if l.directories {
			use = remote.Inspect
		}
		err := remote.Each(ctx, "ls", args, *master, use, func(c *client.Client, at remote.Location) error {
			l.failures, l.tree = failures{}, treelist.New(c)
			return cmp.Or(l.list(ctx, c, at), l.out.Flush(), l.failures.err())
		})
		return output.FinishJSON(output.Stdout(ctx), *l.asJSON, l.files, err)
	})
	return c
}

func (l *lister) list(ctx context.Context, c *client.Client, at remote.Location) error {
	attr, err := c.Stat(ctx, at.Path)
	if err != nil && !remote.IsDangling(err) {
		return err
	}
	if err == nil && attr.IsDir() && !l.directories {
		return l.directory(ctx, c, remote.DisplayPath(at.Path), &attr)
	}
	if attr, err = c.Lstat(ctx, at.Path); err != nil {
		return err
	}
	return l.entries(ctx, c, "", []client.DirEntry{{Name: remote.DisplayPath(at.Path), Inode: attr.Inode, Attr: &attr}})
}

func (l *lister) directory(ctx context.Context, c *client.Client, name string, dir *client.Attr) error {
	entries, err := l.read(ctx, c, name, dir)
	if kind := proto.KindOf(err); kind == proto.Unavailable || kind == proto.Timeout || ctx.Err() != nil {
		return cmp.Or(err, context.Cause(ctx))
	} else if err != nil {
		l.failures.add(err)
		return nil
	}
	if l.headings {
		if l.printed {
			fmt.Fprintln(l.out)
		}
		fmt.Fprintf(l.out, "%s:\n", output.Printable(name))
	}
	l.printed = true
	if err := l.entries(ctx, c, remote.Join(name, ""), entries); err != nil || !l.recursive {
		return err
	}
	if err := l.out.Flush(); err != nil { // the reader may be gone
		return err
	}
	for _, entry := range entries {
		if entry.Type == syscall.S_IFDIR && entry.Name != "." && entry.Name != ".." {
			if err := l.directory(ctx, c, remote.Join(name, entry.Name), entry.Attr); err != nil {
				return err
			}
		}
	}
	return nil
}

// read returns a directory's entries in the order to print them.
func (l *lister) read(ctx context.Context, c *client.Client, name string, dir *client.Attr) ([]client.DirEntry, error) {
	entries, err := l.tree.List(ctx, name, dir)
	if err != nil {
		return nil, err
	}
	if l.dots {
		for _, dots := range []string{"..", "."} {
			if attr, err := c.Stat(ctx, remote.Join(name, dots)); err == nil { // ".." may be outside an export
				entries = slices.Insert(entries, 0, client.DirEntry{Name: dots, Inode: attr.Inode, Attr: &attr})
			}
		}
	}
	switch {
	case l.bySize:
		slices.SortStableFunc(entries, func(a, b client.DirEntry) int { return cmp.Compare(b.Attr.Size, a.Attr.Size) })
	case l.byTime:
		slices.SortStableFunc(entries, func(a, b client.DirEntry) int { return b.Attr.Mtime.Compare(a.Attr.Mtime) })
	}
	if l.reverse {
		slices.Reverse(entries)
	}
	return entries, nil
}

// entries prints the entries of one directory; with -l in columns. Their paths begin with prefix.
func (l *lister) entries(ctx context.Context, c *client.Client, prefix string, entries []client.DirEntry) error {
	if *l.asJSON {
		for _, entry := range entries {
			file, err := describeFile(ctx, c, prefix+entry.Name, entry.Attr)
			if err != nil {
				return err
			}
			l.files = append(l.files, file)
		}
		return nil
	}
	if !l.long {
		for _, entry := range entries {
			fmt.Fprintln(l.out, output.Printable(entry.Name))
		}
		return nil
	}
	var width [4]int
	rows := make([][4]string, len(entries))
	for i, entry := range entries {
		a := entry.Attr
		rows[i] = [4]string{strconv.FormatUint(uint64(a.Nlink), 10), output.UserName(a.UID), output.GroupName(a.GID), sizeText(a.Size, l.human)}
		for column, text := range rows[i] {
			width[column] = max(width[column], len(text))
		}
	}
	for i, entry := range entries {
		name := output.Printable(entry.Name)
		if entry.Attr.Mode&syscall.S_IFMT == syscall.S_IFLNK {
			target, err := c.ReadLink(ctx, entry.Inode)
			if err != nil {
				return errpaths.Name(entry.Name, err)
			}
			name += " -> " + output.Printable(target)
		}
		row := rows[i]
		fmt.Fprintf(l.out, "%s %*s %-*s %-*s %*s %s %s\n", modeText(entry.Attr.Mode), width[0], row[0], width[1], row[1],
			width[2], row[2], width[3], row[3], timeText(entry.Attr.Mtime), name)
	}
	return nil
}

// sizeText is a size as ls -l shows it. With -h, that is rounded up to two or three digits.
func sizeText(size uint64, human bool) string {
	if !human || size < 1024 {
		return strconv.FormatUint(size, 10)
	}
	value, units := float64(size)/1024, "KMGTPE"
	for math.Ceil(value) >= 1024 {
		value, units = value/1024, units[1:]
	}
	if tenths := math.Ceil(value * 10); tenths < 100 {
		return fmt.Sprintf("%.1f%c", tenths/10, units[0])
	}
	return fmt.Sprintf("%.0f%c", math.Ceil(value), units[0])
}

// modeText is the mode as ls -l shows it: "drwxr-xr-x".
func modeText(mode uint32) string {
	kind := map[uint32]byte{syscall.S_IFREG: '-', syscall.S_IFDIR: 'd', syscall.S_IFLNK: 'l', syscall.S_IFIFO: 'p',
		syscall.S_IFSOCK: 's', syscall.S_IFCHR: 'c', syscall.S_IFBLK: 'b'}[mode&syscall.S_IFMT]
	if kind == 0 {
		kind = '?'
	}
	text := []byte{kind}
	for i, letter := range []byte("rwxrwxrwx") {
		if mode>>(8-i)&1 == 0 {
			letter = '-'
		}
		text = append(text, letter)
	}
	for _, special := range []struct {
		bit  uint32
		at   int
		with byte // lower case: x is set as well
	}{{syscall.S_ISUID, 3, 's'}, {syscall.S_ISGID, 6, 's'}, {syscall.S_ISVTX, 9, 't'}} {
		if mode&special.bit == 0 {
			continue
		}
		if text[special.at] == 'x' {
			text[special.at] = special.with
		} else {
			text[special.at] = special.with - 'a' + 'A'
		}
	}
	return string(text)
}

// timeText shows the time of day within half a year, else the year, as ls does.
func timeText(t time.Time) string {
	if age := time.Since(t); age > 182*24*time.Hour || age < -time.Hour {
		return t.Format("Jan _2  2006")
	}
	return t.Format("Jan _2 15:04")
}
