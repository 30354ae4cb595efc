package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

var (
	update = flag.Bool("update", false, "write the golden files")
	taken  = time.Unix(1_800_000_000, 0)
)

func must(t testing.TB, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

// sample has a session, a file with a committed and an uncommitted chunk, and a reserved inode.
func sample(t testing.TB, cluster byte, level proto.FeatureLevel) *state.State {
	st, chains := state.New(), [][]proto.NodeID{{1}}
	for i, c := range []state.Command{
		&state.Init{Cluster: proto.ClusterID{cluster}, Seed: 1, ChunkSize: proto.MinChunkSize, Replicas: 1, MinReplicas: 1},
		&state.RaiseFeatureLevel{Level: level},
		&state.BeginEpoch{Epoch: proto.Epoch(0).Next(1)},
		&state.RegisterNode{Instance: [16]byte{1}, Address: "127.0.0.1:9421"},
		&state.OpenSession{Client: "mount"},
		&state.Make{Parent: proto.RootInode, Name: []byte("file"), Mode: 0o644, Chain: chains[0]},
		&state.Commit{Inode: 2, Size: 10, Chunks: []proto.ChunkID{1}},
		&state.AssignChunks{Inode: 2, First: 1, Chains: chains},
		&state.Reserve{Chains: chains},
	} {
		if r := st.Apply(uint64(i+1), c); r.Kind != proto.OK {
			t.Fatalf("%T: %v", c, r.Kind)
		}
	}
	return st
}

func encode(t testing.TB, st *state.State, now time.Time) []byte {
	var b bytes.Buffer
	must(t, Write(&b, st.Snapshot(), now))
	return b.Bytes()
}

func writing(data []byte) func(io.Writer) error {
	return func(w io.Writer) error { _, err := w.Write(data); return err }
}

func diskWith(t testing.TB, data []byte) *disk.Mem {
	d := disk.NewMem()
	must(t, disk.ReplaceFile(d, "/b", data, 0o600))
	return d
}

// contents lists everything below dir, with a hash of each file.
func contents(t testing.TB, d disk.FS, dir string) string {
	entries, err := d.ReadDir(dir + "/")
	must(t, err)
	var all strings.Builder
	for _, e := range entries {
		path := dir + "/" + e.Name()
		if e.IsDir() {
			fmt.Fprintf(&all, "%s/\n%s", path, contents(t, d, path))
		} else {
			data, err := disk.ReadFile(d, path, 1<<30)
			must(t, err)
			fmt.Fprintf(&all, "%s %x\n", path, sha256.Sum256(data))
		}
	}
	return all.String()
}

func restoreOn(d disk.FS, source string) error {
	_, err := Restore(RestoreOptions{FS: d, Source: source, Dir: "/new", Now: taken})
	return err
}

func wantRestored(t *testing.T, d disk.FS) {
	t.Helper()
	st, err := store.Load(d, "/new")
	must(t, err)
	stats, r := st.Stats(), st.LastRestore()
	if stats.Files != 1 || stats.Chunks != 1 || stats.Sessions+stats.Orphans+stats.Assigned != 0 ||
		!r.Pending || r.Epoch.Start() != uint64(taken.UnixMilli()) || st.FeatureLevel() != proto.OldestLevel {
		t.Errorf("restored %+v, %+v", stats, r)
	}
}

func TestBackupHasTombstonesAndRestoreDropsThem(t *testing.T) {
	st := sample(t, 1, 8)
	expire := &state.ExpireSession{Session: st.Sessions()[0].ID, Inodes: []proto.InodeID{2}}
	if r := st.Apply(st.Applied()+1, expire); r.Kind != proto.OK {
		t.Fatal(r.Kind)
	}
	d := diskWith(t, encode(t, st, taken))
	saved, _, err := readSource(d, "/b")
	if must(t, err); len(saved.Tombstones()) != 1 || saved.Hash() != st.Hash() {
		t.Errorf("the backup has %d tombstones", len(saved.Tombstones()))
	}
	must(t, restoreOn(d, "/b"))
	restored, err := store.Load(d, "/new")
	if must(t, err); len(restored.Tombstones()) > 0 {
		t.Error("a session from before the restore can reclaim files")
	}
}

func TestGoldenBackupsRestore(t *testing.T) {
	for level := proto.FeatureLevel(1); level <= 3; level++ {
		name, got := fmt.Sprintf("testdata/v1-level%d.backup", level), encode(t, sample(t, 1, level), taken)
		if *update {
			must(t, os.WriteFile(name, got, 0o644))
		}
		want, err := os.ReadFile(name)
		if must(t, err); !bytes.Equal(got, want) {
			t.Errorf("%s is not what is written today", name)
		}
		d := diskWith(t, want)
		must(t, restoreOn(d, "/b"))
		wantRestored(t, d)
	}
}

// reseal gives a changed backup valid checksums.
func reseal(data []byte) []byte {
	binary.LittleEndian.PutUint32(data[60:], crc32.Checksum(data[:60], castagnoli))
	sum := sha256.Sum256(data[:len(data)-sha256.Size])
	copy(data[len(data)-sha256.Size:], sum[:])
	return data
}

func TestBadSourceChangesNothing(t *testing.T) {
	good := encode(t, sample(t, 1, 2), taken)
	refused := func(data []byte, kinds ...proto.Kind) {
		t.Helper()
		d := diskWith(t, data)
		before := contents(t, d, "")
		if err := restoreOn(d, "/b"); !slices.Contains(kinds, proto.KindOf(err)) || contents(t, d, "") != before {
			t.Fatalf("%d bytes: %v, want %v; the disk has\n%s", len(data), err, kinds, contents(t, d, ""))
		}
	}
	with := func(at int, b byte) []byte { return slices.Concat(good[:at], []byte{b}, good[at+1:]) }
	for i := range good {
		refused(good[:i], proto.Damaged, proto.Invalid)
		refused(with(i, good[i]^0x10), proto.Damaged, proto.Invalid)
	}
	refused(slices.Concat(good, good), proto.Damaged)
	refused(reseal(with(8, version+1)), proto.NewerFormat)
	refused(reseal(with(12, 99)), proto.NewerFormat)
	refused(reseal(with(16, 2)), proto.Damaged)

	_, err := Restore(RestoreOptions{FS: diskWith(t, good), Source: "/b", Dir: "/new", Cluster: proto.ClusterID{2}})
	if proto.KindOf(err) != proto.WrongCluster {
		t.Errorf("a backup of another cluster: %v", err)
	}
}

func FuzzLoad(f *testing.F) {
	for level := proto.FeatureLevel(1); level <= 3; level++ {
		f.Add(encode(f, sample(f, 1, level), taken), true)
	}
	f.Fuzz(func(t *testing.T, data []byte, seal bool) {
		if data = slices.Clone(data); seal && len(data) >= headerSize+trailerSize {
			reseal(data)
		}
		d := diskWith(t, data)
		if restoreOn(d, "/b") == nil {
			_, err := store.Load(d, "/new")
			must(t, err)
		}
	})
}

func TestBadTargetChangesNothing(t *testing.T) {
	good := encode(t, sample(t, 1, 2), taken)
	for want, prepare := range map[proto.Kind]func(*disk.Mem){
		proto.Exists: func(d *disk.Mem) { must(t, errors.Join(d.Mkdir("/new", 0o700), d.Mkdir("/new/x", 0o700))) },
		proto.InUse: func(d *disk.Mem) {
			must(t, d.Mkdir("/new", 0o700))
			_, err := d.Lock("/new/lock")
			must(t, err)
		},
		proto.NoSpace: func(d *disk.Mem) { d.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC}) },
	} {
		d := diskWith(t, good)
		prepare(d)
		before := contents(t, d, "")
		if err := restoreOn(d, "/b"); proto.KindOf(err) != want || contents(t, d, "") != before {
			t.Errorf("%v, want %v; the disk has\n%s", err, want, contents(t, d, ""))
		}
	}
}

func TestRestoreFromADirectory(t *testing.T) {
	d := disk.NewMem()
	running := storetest.Open(t, d)
	storetest.Apply(t, running, &state.Init{Cluster: proto.ClusterID{1}, ChunkSize: proto.MinChunkSize, Replicas: 1, MinReplicas: 1})
	made := storetest.AddFile(t, running, "file", storetest.AddNodes(t, running, 1)...)
	storetest.Apply(t, running, &state.Commit{Inode: made.Inode, Size: 1, Chunks: []proto.ChunkID{made.Chunks[0].ID}})
	if err := restoreOn(d, storetest.Dir); proto.KindOf(err) != proto.InUse {
		t.Errorf("the directory of a running master: %v", err)
	}
	d = d.CrashClone(1)
	must(t, d.Mkdir("/empty", 0o700))
	for _, source := range []string{"/empty", "/"} {
		if err := restoreOn(d, source); proto.KindOf(err) != proto.Invalid {
			t.Errorf("restoring %s: %v", source, err)
		}
	}
	before := contents(t, d, storetest.Dir)
	must(t, restoreOn(d, storetest.Dir))
	if wantRestored(t, d); contents(t, d, storetest.Dir) != before {
		t.Error("the source was changed")
	}
}

// crashes returns what a power cut may leave before each disk operation of run, and after it.
func crashes(d *disk.Mem, run func()) (during []*disk.Mem, after *disk.Mem) {
	d.SetHook(func(disk.Op, string) error {
		for seed := range uint64(4) {
			during = append(during, d.CrashClone(seed))
		}
		return nil
	})
	run()
	return during, d.CrashClone(0)
}

func TestCrashDuringRestore(t *testing.T) {
	d := diskWith(t, encode(t, sample(t, 1, 1), taken))
	during, after := crashes(d, func() { must(t, restoreOn(d, "/b")) })
	wantRestored(t, after)
	unfinished := 0
	for _, crashed := range during {
		if _, err := crashed.Stat("/new/restoring"); err == nil {
			unfinished++
			if _, err := store.Open(wal.Options{FS: crashed, Dir: "/new"}); proto.KindOf(err) != proto.Invalid {
				t.Errorf("a master on an unfinished restore: %v", err)
			}
		}
		if err := restoreOn(crashed, "/b"); proto.KindOf(err) != proto.Exists {
			must(t, err)
		}
		wantRestored(t, crashed)
	}
	if unfinished == 0 {
		t.Error("no crash left an unfinished restore")
	}
}

func TestLaterRestoreHasAHigherEpoch(t *testing.T) {
	first := restoreEpoch(5<<20, taken)
	for _, last := range []proto.Epoch{5 << 20, first.Next(1)} {
		if second := restoreEpoch(last, taken.Add(time.Second)); second.Start() <= first.Start()+1 {
			t.Errorf("start %d after %d", second.Start(), first.Start())
		}
	}
	if unset := restoreEpoch(first, time.Unix(0, 0)); unset.Start() != first.Start()+lostStarts {
		t.Errorf("start %d with an unset clock", unset.Start())
	}
}

func TestSaveIsAtomic(t *testing.T) {
	st := sample(t, 1, 2)
	old, next := encode(t, st, taken), encode(t, st, taken.Add(time.Hour))
	d := diskWith(t, old)
	during, after := crashes(d, func() {
		_, err := Save(d, "/b", writing(next))
		must(t, err)
	})
	for _, crashed := range append(during, after) {
		got, err := disk.ReadFile(crashed, "/b", 1<<20)
		if !bytes.Equal(got, next) && (crashed == after || !bytes.Equal(got, old)) {
			t.Fatalf("a crash left %d bytes (%v)", len(got), err)
		}
	}
}

func TestFailedSaveChangesNothing(t *testing.T) {
	good, foreign := encode(t, sample(t, 1, 2), taken), encode(t, sample(t, 2, 2), taken)
	for name, c := range map[string]struct {
		old, stream []byte
		fault       disk.Op
		want        proto.Kind
	}{
		"other file":    {old: []byte("notes"), stream: good, want: proto.Exists},
		"empty file":    {stream: good, want: proto.Exists},
		"other cluster": {old: foreign, stream: good, want: proto.Exists},
		"short stream":  {old: good, stream: good[:len(good)-1], want: proto.Damaged},
		"full disk":     {old: good, stream: good, fault: disk.OpWrite, want: proto.NoSpace},
		"failed sync":   {old: good, stream: good, fault: disk.OpSync, want: proto.NoSpace},
	} {
		d := diskWith(t, c.old)
		before := contents(t, d, "")
		if c.fault != "" {
			d.Inject(disk.Fault{Op: c.fault, Err: syscall.ENOSPC})
		}
		if _, err := Save(d, "/b", writing(c.stream)); proto.KindOf(err) != c.want || contents(t, d, "") != before {
			t.Errorf("%s: %v; the disk has\n%s", name, err, contents(t, d, ""))
		}
	}
}

func TestSaveNamesAMissingDirectory(t *testing.T) {
	_, err := Save(diskWith(t, nil), "/absent/b", writing(nil))
	if proto.KindOf(err) != proto.NotFound || strings.Contains(err.Error(), partial) {
		t.Errorf("got %v", err)
	}
}

func TestBackupThatHangsBecomesOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSchedule(ScheduleConfig{
			FS: disk.NewMem(), Dir: "/b", Every: time.Hour, Keep: 2, Log: slog.New(slog.DiscardHandler), Now: time.Now,
			Write: func(ctx context.Context, _ io.Writer) error { <-ctx.Done(); return ctx.Err() },
		})
		go s.Run(t.Context())
		for _, overdue := range []bool{false, true} {
			if time.Sleep(90 * time.Minute); s.Status().Overdue != overdue {
				t.Errorf("at %v: %v", time.Now(), s.Status())
			}
		}
	})
}

func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, st := disk.NewMem(), sample(t, 1, 2)
		start := func() (*Schedule, context.CancelFunc) {
			s := NewSchedule(ScheduleConfig{
				FS: d, Dir: "/b", Every: time.Hour, Keep: 2, Cluster: st.Config().Cluster, Log: slog.New(slog.DiscardHandler), Now: time.Now,
				Write: func(_ context.Context, w io.Writer) error { return Write(w, st.Snapshot(), time.Now()) },
			})
			ctx, stop := context.WithCancel(t.Context())
			go s.Run(ctx)
			synctest.Wait()
			return s, stop
		}
		prefix, good := fmt.Sprintf("distrifs-%v-", st.Config().Cluster), encode(t, st, taken)
		others := map[string][]byte{
			"manual.backup": good, prefix + "by-hand.backup": good,
			prefix + "19990101T000000Z.backup": good[:100],
			prefix + "19990102T000000Z.backup": encode(t, sample(t, 2, 2), taken),
		}
		must(t, d.Mkdir("/b", 0o700))
		must(t, disk.ReplaceFile(d, "/b/"+prefix+"19990103T000000Z.backup"+partial+"X", nil, 0o600))
		for name, data := range others {
			must(t, disk.ReplaceFile(d, "/b/"+name, data, 0o600))
		}
		want := func(times ...string) {
			t.Helper()
			entries, _ := d.ReadDir("/b")
			var got []string
			for _, e := range entries {
				if others[e.Name()] == nil {
					got = append(got, strings.TrimPrefix(e.Name(), prefix+"20000101T")[:4])
				}
			}
			if !slices.Equal(got, times) || len(entries) != len(times)+len(others) {
				t.Fatalf("backups of %v, want %v; the disk has\n%s", got, times, contents(t, d, ""))
			}
		}

		_, stop := start()
		want("0000")
		time.Sleep(150 * time.Minute)
		stop()
		s, stop := start()
		defer stop()
		if want("0100", "0200"); s.Status().AgeSeconds != 1800 {
			t.Errorf("after a restart: %v", s.Status())
		}
		cure := d.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC})
		time.Sleep(time.Hour + time.Second)
		if want("0100", "0200"); s.Status().Fault == "" {
			t.Errorf("on a full disk: %v", s.Status())
		}
		cure()
		time.Sleep(retryAfter)
		if want("0200", "0331"); s.Status().Fault != "" {
			t.Errorf("with space again: %v", s.Status())
		}
	})
}

func TestScheduleKeepsTheLastBackupsWhateverTheirDates(t *testing.T) {
	for _, hours := range []time.Duration{9, -9, 40_000, -40_000} {
		synctest.Test(t, func(t *testing.T) {
			d, st := disk.NewMem(), sample(t, 1, 2)
			var written []string // newest first
			run := func(ahead, lasts time.Duration, kept int) {
				t.Helper()
				now := func() time.Time { return time.Now().Add(ahead) }
				s := NewSchedule(ScheduleConfig{
					FS: d, Dir: "/b", Every: time.Hour, Keep: 3, Cluster: st.Config().Cluster, Log: slog.New(slog.DiscardHandler), Now: now,
					Write: func(_ context.Context, w io.Writer) error {
						written = slices.Insert(written, 0, now().UTC().Format(nameLayout))
						return Write(w, st.Snapshot(), now())
					},
				})
				ctx, stop := context.WithTimeout(t.Context(), lasts)
				defer stop()
				s.Run(ctx)
				if got, _, _ := s.list(); !slices.EqualFunc(got, written[:kept], strings.HasSuffix) {
					t.Errorf("%d hours ahead: kept %v of %v", hours, got, written)
				}
			}
			run(0, 150*time.Minute, 3)
			run(hours*time.Hour, time.Minute, 4)
			run(hours*time.Hour, time.Minute, 4)
			run(0, time.Minute, 5)
			run(0, 150*time.Minute, 3)
		})
	}
}

func TestLargeBackupsAreReadAgainSeldom(t *testing.T) {
	t.Run("damaged in place", func(t *testing.T) { noticesDamage(t, 0, 5*time.Hour) })
	t.Run("cut short", func(t *testing.T) { noticesDamage(t, 1, 0) })
}

// noticesDamage overwrites each backup with zeros, and makes it cut bytes shorter.
func noticesDamage(t *testing.T, cut int64, after time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		d, st := disk.NewMem(), sample(t, 1, 2)
		defer func(before int64) { rereadBytes = before }(rereadBytes)
		rereadBytes = int64(len(encode(t, st, taken))) / 5 // five hours
		var log bytes.Buffer
		s := NewSchedule(ScheduleConfig{
			FS: d, Dir: "/b", Keep: 2, Cluster: st.Config().Cluster, Log: slog.New(slog.NewTextHandler(&log, nil)), Now: time.Now,
			Write: func(_ context.Context, w io.Writer) error { return Write(w, st.Snapshot(), time.Now()) },
		})
		trusted := trust{}
		for round, pause := range []time.Duration{time.Hour, time.Hour, time.Hour, 6 * time.Hour} {
			if file := s.Status().File; file != "" {
				info, err := d.Stat(file)
				must(t, err)
				must(t, disk.ReplaceFile(d, file, make([]byte, info.Size()-cut), 0o600))
			}
			time.Sleep(pause)
			_, err := s.take(t.Context(), trusted, 2)
			must(t, err)
			if noticed := strings.Contains(log.String(), "cannot be verified"); noticed != (round >= 2 && pause > after) {
				t.Errorf("after %v, the log has\n%s", pause, &log)
			}
		}
	})
}
