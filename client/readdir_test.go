package client

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/proto"
)

func mkdir(t *testing.T, c *Client, path string) proto.InodeID {
	t.Helper()
	must(t, c.MkdirAll(t.Context(), path, 0o755))
	attr, err := c.Stat(t.Context(), path)
	must(t, err)
	return attr.Inode
}

func chmod(t *testing.T, c *Client, path string, mode uint32) {
	t.Helper()
	attr, err := c.Stat(t.Context(), path)
	must(t, err)
	_, err = c.SetAttr(t.Context(), root, attr.Inode, SetAttr{Mode: &mode})
	must(t, err)
}

// names lists a directory as the kernel does, with attributes.
func names(t *testing.T, c *Client, dir proto.InodeID, attrs bool) (list []string) {
	t.Helper()
	want := NoAttrs
	if attrs {
		want = KnownAttrs
	}
	page, err := c.ReadDir(t.Context(), Cred{}, dir, 0, want)
	must(t, err)
	if !page.End {
		t.Fatal("a page that is not the last")
	}
	for _, e := range page.Entries {
		name := e.Name
		if attrs {
			if e.Attr == nil {
				t.Fatalf("no attributes of %s", name)
			}
			name = fmt.Sprintf("%s %o", name, e.Attr.Mode&0o7777)
		}
		list = append(list, name)
	}
	slices.Sort(list)
	return list
}

func wantNames(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("listed %q, want %q", got, want)
	}
}

// G3: a listing that is kept is as right as a new one.
func TestADirectoryIsListedAgainWithoutAQuestion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		d := mkdir(t, a, "/d")
		mkdir(t, a, "/d/e")
		list := func() []string { return names(t, b, d, true) }
		wantNames(t, list(), "e 755")
		costs(t, cluster, "the same again", func() { wantNames(t, list(), "e 755") }, nil)
		costs(t, cluster, "names alone", func() { wantNames(t, names(t, b, d, false), "e") }, nil)

		mkdir(t, a, "/d/f")
		wantNames(t, list(), "e 755", "f 755")
		mkdir(t, b, "/d/g")
		wantNames(t, list(), "e 755", "f 755", "g 755")
		_, err := b.Rename(t.Context(), root, d, "e", d, "h", 0)
		must(t, err)
		wantNames(t, list(), "f 755", "g 755", "h 755")
		chmod(t, a, "/d/h", 0o700)
		wantNames(t, list(), "f 755", "g 755", "h 700")
		must(t, b.Remove(t.Context(), "/d/f"))
		must(t, a.Remove(t.Context(), "/d/g"))
		time.Sleep(2 * time.Second) // the master grants no lease on a directory while it is contended
		wantNames(t, list(), "h 700")
		costs(t, cluster, "the same again", func() { wantNames(t, list(), "h 700") }, nil)
	})
}

func TestNoListingForWhomItIsForbidden(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		c := connect(t, cluster, checked)
		d := mkdir(t, c, "/d")
		chmod(t, c, "/d", 0o711)
		names(t, c, d, false)
		before := cluster.Count("ReadDir")
		_, _ = c.ReadDir(t.Context(), Cred{UID: 7, GID: 7}, d, 0, NoAttrs)
		if cluster.Count("ReadDir") == before {
			t.Error("the master was not asked whether somebody else may list it")
		}
	})
}

// forest makes two levels of folders, and gives them: the upper ones first.
func forest(t *testing.T, c *Client) (dirs []proto.InodeID) {
	t.Helper()
	for i := range 9 {
		dirs = append(dirs, mkdir(t, c, fmt.Sprint("/", i)))
	}
	for i := range 9 {
		for j := range 3 {
			dirs = append(dirs, mkdir(t, c, fmt.Sprint("/", i, "/", j)))
		}
	}
	return dirs
}

// listingOrder returns the numeric names of a directory in the order of the master, which depends
// on the cluster's random seed.
func listingOrder(t *testing.T, cluster servers, dir proto.InodeID) (order []int) {
	t.Helper()
	c := connect(t, cluster, func(o *Options) { o.NoLeases = true })
	for page := (DirPage{}); !page.End; {
		var cookie uint64
		if n := len(page.Entries); n > 0 {
			cookie = page.Entries[n-1].Cookie
		}
		var err error
		page, err = c.ReadDir(t.Context(), root, dir, cookie, NoAttrs)
		must(t, err)
		for _, e := range page.Entries {
			number, err := strconv.Atoi(e.Name)
			must(t, err)
			order = append(order, number)
		}
	}
	must(t, c.Close())
	return order
}

func TestAWalkListsManyFoldersAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		dirs := forest(t, connect(t, cluster, checked))
		c := connect(t, cluster, checked)
		upper, lower := listingOrder(t, cluster, c.root), listingOrder(t, cluster, dirs[0])
		price(t, cluster, "a walk through 36 folders", func() {
			wantNames(t, names(t, c, c.root, false), "0", "1", "2", "3", "4", "5", "6", "7", "8")
			for _, i := range upper {
				wantNames(t, names(t, c, dirs[i], false), "0", "1", "2")
				for _, j := range lower {
					wantNames(t, names(t, c, dirs[9+3*i+j], false))
				}
			}
		}, map[string]int{"ReadDir": 8})
	})
}

// Programs that know what they are looking for, as git does, go through trees by names.
func TestAWalkByNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		dirs := forest(t, connect(t, cluster, checked))
		c := connect(t, cluster, checked)
		find := func(dir proto.InodeID, name string, want proto.InodeID) {
			if attr, err := c.Lookup(t.Context(), root, dir, name); err != nil || attr.Inode != want {
				t.Errorf("%s of inode %s is inode %s, %v; want %s", name, dir, attr.Inode, err, want)
			}
		}
		upper, lower := listingOrder(t, cluster, c.root), listingOrder(t, cluster, dirs[0])
		price(t, cluster, "a walk by 36 names", func() {
			for _, i := range upper {
				find(c.root, fmt.Sprint(i), dirs[i])
				for _, j := range lower {
					find(dirs[i], fmt.Sprint(j), dirs[9+3*i+j])
				}
			}
		}, map[string]int{"Lookup": 8, "ReadDir": 5})
		absent := func() {
			if _, err := c.Lookup(t.Context(), root, dirs[upper[8]], "none"); proto.KindOf(err) != proto.NotFound {
				t.Error(err)
			}
		}
		price(t, cluster, "a name that is not in such a folder", absent, nil)
	})
}

// G4: what was listed with another folder goes when somebody else changes it, and what somebody else
// is at work in is not told.
func TestFoldersListedWithOthersAreRight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		dirs, order := forest(t, a), listingOrder(t, cluster, a.root)
		list := func(nth int) []string { return names(t, b, dirs[order[nth]], false) }
		names(t, b, b.root, false)
		wantNames(t, list(0), "0", "1", "2")
		wantNames(t, list(1), "0", "1", "2")
		price(t, cluster, "one that was listed with another", func() { wantNames(t, list(2), "0", "1", "2") }, nil)
		mkdir(t, a, fmt.Sprintf("/%d/new", order[3]))
		wantNames(t, list(3), "0", "1", "2", "new")
		must(t, a.Remove(t.Context(), fmt.Sprintf("/%d/1", order[2])))
		wantNames(t, list(2), "0", "2")
	})
}

// So is one that came in several pages, unless it was changed between two of them.
func TestALongListingIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		d := mkdir(t, a, "/d")
		var want []string
		cluster.Hook(pagesOfTen)
		for i := range 35 {
			want = append(want, fmt.Sprintf("%02d", i))
			mkdir(t, a, "/d/"+want[i])
		}
		list := func(between func()) (all []string) {
			for cookie, end := uint64(0), false; !end; between() {
				page, err := b.ReadDir(t.Context(), Cred{}, d, cookie, AllAttrs)
				must(t, err)
				for _, e := range page.Entries {
					all, cookie = append(all, e.Name), e.Cookie
				}
				end = page.End
			}
			slices.Sort(all)
			return all
		}
		nothing := func() {}
		changed := false
		list(func() {
			if !changed {
				changed = true
				want = append(want, "new")
				mkdir(t, a, "/d/new")
			}
		})
		wantNames(t, list(nothing), want...)
		costs(t, cluster, "the same again", func() { wantNames(t, list(nothing), want...) }, nil)
		mkdir(t, b, "/d/own")
		wantNames(t, list(nothing), append(want, "own")...)
	})
}

// The names of a page that was read ahead are right when it is answered, whatever has happened since; and it is
// asked for once.
func TestPagesAreReadAhead(t *testing.T) {
	const files = 30 // in pages of 10
	for _, test := range []struct {
		name    string
		between func(t *testing.T, reader, other *Client, x, y string) // with two paths of the second page
		calls   int                                                    // for the two pages that are left; 0: however many
	}{
		{"nothing happens", func(*testing.T, *Client, *Client, string, string) {}, 2},
		{"its reader exchanges names", func(t *testing.T, reader, _ *Client, x, y string) { exchange(t, reader, x, y) }, 0},
		{"another client does", func(t *testing.T, _, other *Client, x, y string) { exchange(t, other, x, y) }, 0},
		{"its reader changes modes", func(t *testing.T, reader, _ *Client, x, _ string) { chmod(t, reader, x, 0o600) }, 2},
		{"another client does", func(t *testing.T, _, other *Client, x, _ string) { chmod(t, other, x, 0o600) }, 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := leasingSmall(t)
				reader, other := connect(t, cluster, checked), connect(t, cluster, checked)
				cluster.Hook(pagesOfTen)
				dir := mkdir(t, other, "/d")
				for i := range files {
					must(t, create(t, other, fmt.Sprintf("/d/%02d", i)).Close())
				}
				order := listingOrder(t, cluster, dir)
				nth := func(k int) string { return fmt.Sprintf("%02d", order[k]) }
				before := cluster.Count("ReadDir")
				first, err := reader.ReadDir(t.Context(), root, dir, 0, AllAttrs)
				must(t, err)
				eventually(t, "the next page is there", func() bool {
					_, cached := reader.cache.Lookup(metacache.Key{Dir: dir, Name: nth(19)})
					return cached
				})
				test.between(t, reader, other, "/d/"+nth(15), "/d/"+nth(16))

				var seen []DirEntry
				for page := first; !page.End; {
					page, err = reader.ReadDir(t.Context(), root, dir, page.Entries[len(page.Entries)-1].Cookie, AllAttrs)
					must(t, err)
					seen = append(seen, page.Entries...)
				}
				if calls := cluster.Count("ReadDir") - before - 1; test.calls > 0 && calls > test.calls {
					t.Errorf("%d calls for the other pages", calls)
				}
				if len(seen) != files-len(first.Entries) {
					t.Errorf("%d files were listed behind the first page", len(seen))
				}
				for _, e := range seen {
					wantEntry(t, other, dir, &e)
				}
			})
		})
	}
}

// exchange gives a name of the second page the file of another one.
func exchange(t *testing.T, c *Client, x, y string) {
	t.Helper()
	must(t, c.RenamePath(t.Context(), x, y))
	must(t, create(t, c, x).Close())
}

// wantEntry looks whether a name stands for what a listing says.
func wantEntry(t *testing.T, c *Client, dir proto.InodeID, e *DirEntry) {
	t.Helper()
	attr, err := c.Lookup(t.Context(), root, dir, e.Name)
	must(t, err)
	if e.Inode != attr.Inode || e.Attr != nil && (e.Attr.Inode != e.Inode || e.Attr.Mode != attr.Mode) {
		t.Errorf("%s is inode %v, mode %o, and was listed as %v, %v", e.Name, attr.Inode, attr.Mode, e.Inode, e.Attr)
	}
}

// A kernel that caches no entries looks a directory up for each path through it. If the directory
// keeps changing, reading its siblings ahead gains nothing.
func TestLookupsOfAChangingDirectoryFetchOnlyItsAttributes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		busy := mkdir(t, a, "/busy")
		mkdir(t, a, "/sibling")
		find := func(mode uint32) {
			attr, err := b.Find(t.Context(), root, b.Root(), "busy")
			if err != nil || attr.Inode != busy || attr.Mode&0o777 != mode {
				t.Fatalf("found %+v (%v), want mode %o", attr, err, mode)
			}
		}
		find(0o755)
		for mode := uint32(0o700); mode < 0o704; mode++ {
			chmod(t, a, "/busy", mode)
			costs(t, cluster, "a lookup after a change", func() { find(mode) }, map[string]int{"GetAttr": 1})
		}
		must(t, a.Rmdir(t.Context(), root, a.Root(), "busy"))
		if _, err := b.Find(t.Context(), root, b.Root(), "busy"); proto.KindOf(err) != proto.NotFound {
			t.Errorf("a lookup after the removal: %v", err)
		}
	})
}
