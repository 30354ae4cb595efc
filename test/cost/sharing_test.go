package cost

import (
	"context"
	"fmt"
	"os"
	"path"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// These tests count the round trips of clients that share: an RPC, a recall, a write-back message
// that is waited for, and a frame to the head of a chain are one each.

const rounds = 10

func (c *cluster) mounts(n int) (list []*client.Client) {
	for range n {
		list = append(list, c.mount())
	}
	return list
}

func mkdir(t *testing.T, c *client.Client, parent proto.InodeID, name string) proto.InodeID {
	t.Helper()
	attr, err := c.Mkdir(t.Context(), root, parent, name, 0o755)
	expect.NoError(t, err)
	return attr.Inode
}

// put writes a new small file with the calls that the kernel makes.
func put(t *testing.T, c *client.Client, dir proto.InodeID, name string) {
	t.Helper()
	if _, err := c.Find(t.Context(), root, dir, name); proto.KindOf(err) != proto.NotFound {
		t.Fatalf("look up %s: %v", name, err)
	}
	f, err := c.CreateInode(t.Context(), root, dir, name, 0o644, uint32(os.O_WRONLY))
	expect.NoError(t, err)
	write(t, f, noise(len(name), small), 0)
	expect.NoError(t, f.Close())
}

// get reads what put has written under a name of this length.
func get(t *testing.T, c *client.Client, dir proto.InodeID, name string) {
	t.Helper()
	attr, err := c.Find(t.Context(), root, dir, name)
	expect.NoError(t, err)
	f, err := c.OpenInode(t.Context(), root, attr.Inode, uint32(os.O_RDONLY))
	expect.NoError(t, err)
	wantBytes(t, f, noise(len(name), small), 0)
	expect.NoError(t, f.Close())
}

// plusSmallWrites adds the frames of n small files to a limit.
func (limit counts) plusSmallWrites(n int) counts {
	limit[writes], limit[bytesWritten] = n*replicas, n*replicas*small
	return limit
}

// inSteadyState bounds the cost of so many rounds of step, after as many to warm up. None may wait
// for a timer.
func (c *cluster) inSteadyState(what string, limit counts, step func(round int)) {
	c.t.Helper()
	for round := range rounds {
		step(round)
	}
	c.costs(what, limit, func() {
		began := time.Now()
		for round := range rounds {
			step(rounds + round)
		}
		if waited := time.Since(began); waited > 0 {
			c.t.Errorf("%s waits for timers: %v of fake time", what, waited)
		}
	})
}

func TestCostOfCreatingInOneDirectory(t *testing.T) {
	for _, n := range []int{2, 8} {
		run(t, func(t *testing.T, c *cluster) {
			mounts := c.mounts(n)
			dir, files := mkdir(t, mounts[0], proto.RootInode, "d"), n*rounds
			limit := counts{"Lookup": files, "Create": files, messages: files, operations: files, recalls: 0}
			c.inSteadyState(fmt.Sprint(n, " clients"), limit.plusSmallWrites(files), func(round int) {
				for k, m := range mounts {
					put(t, m, dir, fmt.Sprint(k, "-", round))
				}
			})
		})
	}
}

func TestCostOfHandingAFileOver(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a, b := t.Context(), c.mount(), c.mount()
		dir := mkdir(t, a, proto.RootInode, "d")
		limit := counts{
			"Lookup": 2 * rounds, "Create": rounds, "Rename": rounds, "Unlink": rounds, messages: rounds, operations: rounds,
			recalls: rounds, reads: rounds, bytesRead: rounds * small,
		}
		c.inSteadyState("write, rename, read and remove", limit.plusSmallWrites(rounds), func(round int) {
			from, to := fmt.Sprint("t", round), fmt.Sprint("f", round)
			put(t, a, dir, from)
			_, err := a.Find(ctx, root, dir, from)
			expect.NoError(t, err)
			_, err = a.Rename(ctx, root, dir, from, dir, to, 0)
			expect.NoError(t, err)
			get(t, b, dir, to)
			_, err = b.Find(ctx, root, dir, to)
			expect.NoError(t, err)
			expect.NoError(t, b.Unlink(ctx, root, dir, to))
		})
	})
}

func TestCostOfHandingADirectoryOver(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a, b := c.mount(), c.mount()
		jobs := mkdir(t, a, proto.RootInode, "jobs")
		limit := counts{
			"Mkdir": rounds, "Lookup": 3 * rounds, "Create": rounds, messages: 2 * rounds, operations: 3 * rounds,
			recalls: 3 * rounds, reads: 2 * rounds, bytesRead: 2 * rounds * small,
		}
		c.inSteadyState("a job's input and output", limit.plusSmallWrites(2*rounds), func(round int) {
			dir := mkdir(t, a, jobs, fmt.Sprint(round))
			put(t, a, dir, "in")
			_, err := b.Find(t.Context(), root, jobs, fmt.Sprint(round))
			expect.NoError(t, err)
			get(t, b, dir, "in")
			put(t, b, dir, "out")
			get(t, a, dir, "out")
		})
	})
}

// The reply to a rename describes the file under its new name, and one recall hands it over.
func TestCostOfClaimingAJob(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a, b := t.Context(), c.mount(), c.mount()
		own, jobs := mkdir(t, a, proto.RootInode, "own"), mkdir(t, a, proto.RootInode, "jobs")
		rename := func(by *client.Client, dir proto.InodeID, from, to string) {
			_, err := by.Find(ctx, root, dir, from)
			expect.NoError(t, err)
			_, err = by.Find(ctx, root, proto.RootInode, "jobs")
			expect.NoError(t, err)
			if _, err := by.Find(ctx, root, jobs, to); proto.KindOf(err) != proto.NotFound {
				t.Fatalf("look up %s: %v", to, err)
			}
			_, err = by.Rename(ctx, root, dir, from, jobs, to, 0)
			expect.NoError(t, err)
		}
		limit := counts{
			"Lookup": 3 * rounds, "Rename": 2 * rounds, messages: rounds, operations: 2 * rounds,
			recalls: rounds, reads: rounds, bytesRead: rounds * small,
		}
		c.inSteadyState("write, submit, claim and read", limit.plusSmallWrites(rounds), func(round int) {
			written, submitted, claimed := fmt.Sprint("w", round), fmt.Sprint("s", round), fmt.Sprint("c", round)
			put(t, a, own, written)
			rename(a, own, written, submitted)
			rename(b, jobs, submitted, claimed)
			get(t, b, jobs, claimed)
		})
	})
}

func TestCostOfTakingTurnsOnAFile(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		mounts := c.mounts(2)
		mkdir(t, mounts[0], proto.RootInode, "d")
		writeFile(t, mounts[0], "/d/f", noise(0, small))
		limit := counts{
			"Lookup": rounds, "Open": rounds, messages: rounds, operations: rounds,
			recalls: rounds, reads: rounds, bytesRead: rounds * small,
		}
		c.inSteadyState("open, lock, read, write and close", limit.plusSmallWrites(rounds), func(round int) {
			f := open(t, mounts[round%2], "/d/f", os.O_RDWR)
			_, err := f.SetLock(t.Context(), client.Lock{Owner: 1, Mode: client.LockExclusive, End: client.LockEnd}, true)
			expect.NoError(t, err)
			wantBytes(t, f, noise(round, small), 0)
			write(t, f, noise(round+1, small), 0)
			expect.NoError(t, f.Unlock(t.Context(), 1, false))
			expect.NoError(t, f.Close())
		})
	})
}

func TestCostOfTakingTurnsOnAnOpenFile(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, mounts := t.Context(), c.mounts(2)
		writeFile(t, mounts[0], "/f", noise(0, small))
		files := []*client.File{open(t, mounts[0], "/f", os.O_RDWR), open(t, mounts[1], "/f", os.O_RDWR)}
		lock := client.Lock{Owner: 1, Mode: client.LockExclusive, End: client.LockEnd}
		limit := counts{"SetLock": rounds, "Commit": rounds, recalls: rounds, reads: rounds, bytesRead: rounds * small}
		c.inSteadyState("lock, read, write and unlock", limit.plusSmallWrites(rounds), func(round int) {
			f := files[round%2]
			_, err := f.SetLock(ctx, lock, true)
			expect.NoError(t, err)
			wantBytes(t, f, noise(round, small), 0)
			write(t, f, noise(round+1, small), 0)
			expect.NoError(t, f.Unlock(ctx, 1, false))
		})

		// A lock that came with the lease keeps out those who ask for the lease in any way.
		_, err := files[0].SetLock(ctx, lock, false)
		expect.NoError(t, err)
		for _, f := range []*client.File{files[1], open(t, mounts[1], "/f", os.O_RDWR), open(t, mounts[0], "/f", os.O_RDWR)} {
			lock.Owner++
			if _, err := f.SetLock(ctx, lock, false); proto.KindOf(err) != proto.Conflict {
				t.Errorf("owner %d locks the locked file: %v", lock.Owner, err)
			}
		}
	})
}

func TestCostOfAppendingByTurns(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		mounts := c.mounts(2)
		content := noise(0, chunkSize+small) // so that the end is not in the first chunk
		writeFile(t, mounts[0], "/f", content)
		files := []*client.File{open(t, mounts[0], "/f", os.O_WRONLY|os.O_APPEND), open(t, mounts[1], "/f", os.O_WRONLY|os.O_APPEND)}
		limit := counts{"Acquire": rounds, "Commit": rounds, recalls: rounds}
		c.inSteadyState("append", limit.plusSmallWrites(rounds), func(round int) {
			line := noise(1+round, small)
			_, err := files[round%2].AppendContext(t.Context(), line, nil)
			expect.NoError(t, err)
			content = append(content, line...)
		})
		wantBytes(t, open(t, c.mount(), "/f", os.O_RDONLY), content, 0)
	})
}

func TestCostOfWritingOwnChunks(t *testing.T) {
	// Adjacent writes grow the file, and may be merged. Those with gaps take a frame each.
	for _, test := range []struct{ writers, stride int }{{2, small}, {8, small}, {2, 2 * small}, {8, 2 * small}} {
		n, stride := test.writers, test.stride
		run(t, func(t *testing.T, c *cluster) {
			var open []*client.File
			for _, m := range c.mounts(n) {
				f, err := m.OpenFile(t.Context(), "/f", os.O_RDWR|os.O_CREATE, 0o644)
				expect.NoError(t, err)
				open = append(open, f)
			}
			if stride > small { // a gap beyond the end needs the exclusive lease
				expect.NoError(t, open[0].Truncate(t.Context(), int64(n)*chunkSize))
			}
			limit := counts{recalls: 0}.plusSmallWrites(n * rounds)
			c.inSteadyState(fmt.Sprint(n, " writers"), limit, func(round int) {
				for k, f := range open {
					write(t, f, noise(k+round, small), k*chunkSize+round*stride)
				}
			})
			for k := range open { // G3
				for round := range 2 * rounds {
					wantBytes(t, open[(k+1)%n], noise(k+round, small), k*chunkSize+round*stride)
				}
			}
		})
	}
}

func TestCostOfReadingAFileThatChanges(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const size, cell = 2 * chunkSize, 64 << 10
		a, b := c.mount(), c.mount(func(o *client.Options) { o.ReadAhead = -1 })
		content := noise(0, size)
		writeFile(t, a, "/f", content)
		w, r := open(t, a, "/f", os.O_WRONLY), open(t, b, "/f", os.O_RDONLY)
		change := func(round, off int) {
			data := noise(1+round, small)
			write(t, w, data, off)
			content = append(content[:off], append(data, content[min(off+small, len(content)):]...)...)
			for at := 0; at < len(content); at += cell {
				wantBytes(t, r, content[at:min(at+cell, len(content))], at)
			}
		}
		limit := counts{
			"Acquire": 2 * rounds, "Commit": rounds, "GetAttr": rounds,
			recalls: 2 * rounds, reads: rounds, bytesRead: rounds * cell,
		}.plusSmallWrites(rounds)
		c.inSteadyState("after an append", limit, func(round int) { change(round, len(content)) })
		c.inSteadyState("after an overwrite", limit, func(round int) { change(round, round*cell) })

		expect.NoError(t, w.Truncate(t.Context(), small)) // no commit accounts for this
		expect.NoError(t, w.Truncate(t.Context(), size))
		wantBytes(t, r, append(content[:small:small], make([]byte, size-small)...), 0)
	})
}

func TestCostOfADirectWrite(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.mount()
		writeFile(t, a, "/f", noise(0, chunkSize))
		f := open(t, a, "/f", os.O_RDWR)
		c.inSteadyState("overwrite and flush", counts{}.plusSmallWrites(rounds), func(round int) {
			c.mu.Lock()
			before := c.spent[writes]
			c.mu.Unlock()
			write(t, f, noise(round, small), round*small)
			expect.NoError(t, f.FlushData(t.Context()))
			c.mu.Lock()
			defer c.mu.Unlock()
			if sent := c.spent[writes] - before; sent != replicas {
				t.Errorf("%d replicas have the write", sent)
			}
		})
	})
}

// G1: fsync covers what another client has written and closed, whatever lease the caller has.
func TestSyncCoversAnotherClientsChunk(t *testing.T) {
	for _, dirty := range []bool{true, false} {
		run(t, func(t *testing.T, c *cluster) {
			a, b := c.mount(), c.mount()
			writeFile(t, a, "/f", noise(0, 2*chunkSize))
			own, other := open(t, a, "/f", os.O_RDWR), open(t, b, "/f", os.O_RDWR)
			for round := range 3 {
				write(t, other, noise(round, small), chunkSize)
				write(t, own, noise(round, small), 0)
				expect.NoError(t, own.Sync(t.Context()))
			}
			expect.NoError(t, other.Close())
			settle()
			if c.take(); dirty {
				write(t, own, noise(9, small), 0)
			}
			expect.NoError(t, own.Sync(t.Context()))
			if got := c.take()[syncs]; got < 2*replicas {
				t.Errorf("dirty %v: %d replicas of two chunks were synced", dirty, got)
			}
		})
	}
}

// G4: the reply to a retransmitted mkdir does not make the directory look empty.
func TestRetransmittedMkdirHidesNoEntry(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		b, lost := c.mount(), false
		loseReply := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, reply, conn, opts...)
			if path.Base(method) != "Mkdir" || lost {
				return err
			}
			lost = true
			writeFile(t, b, "/d/x", nil)
			return status.Error(codes.Unavailable, "the reply was lost")
		}
		a := c.mount(func(o *client.Options) {
			o.DialOptions = append(o.DialOptions, grpc.WithChainUnaryInterceptor(loseReply))
		})
		mkdir(t, a, proto.RootInode, "d")
		_, err := a.Stat(t.Context(), "/d/x")
		expect.NoError(t, err)
	})
}

// G4: a client does not deny a name that it is creating once another client has seen it.
func TestANewNameIsFoundBeforeItsReply(t *testing.T) {
	for rpc, create := range map[string]func(*testing.T, *client.Client){
		"Mkdir":  func(t *testing.T, a *client.Client) { mkdir(t, a, proto.RootInode, "new") },
		"Create": func(t *testing.T, a *client.Client) { writeFile(t, a, "/new", nil) },
	} {
		t.Run(rpc, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				var a *client.Client
				look := func(want int) {
					page, err := a.ReadDir(t.Context(), root, proto.RootInode, 0, client.NoAttrs)
					if err != nil || len(page.Entries) != want {
						t.Errorf("%d entries, %v; want %d", len(page.Entries), err, want)
					}
				}
				hold := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
					if path.Base(method) == rpc {
						look(0)
						defer func() {
							_, err := a.Stat(t.Context(), "/new")
							expect.NoError(t, err)
							look(1)
						}()
					}
					return invoke(ctx, method, req, reply, conn, opts...)
				}
				a = c.mount(func(o *client.Options) {
					o.DialOptions = append(o.DialOptions, grpc.WithChainUnaryInterceptor(hold))
				})
				create(t, a)
			})
		})
	}
}
