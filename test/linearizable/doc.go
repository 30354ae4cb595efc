// Package linearizable checks names and file contents through the kernel (G3, G4). Threads on three
// mounts make random system calls while the leader of three masters is killed or replaced. One
// mount has a PID namespace of its own, so it cannot identify its callers.
//
//	go test ./test/linearizable -run Mounts/names -seed 7 -scale 10 -failovers 4
//
// A workload runs in rounds. Each round has a new directory and a fixed number of calls, and is
// checked when it ends, which keeps histories short. The seed fixes each thread's calls, but not
// their interleaving. Any error that the model does not predict, such as ESTALE or EIO, fails the
// round.
//
// TestLocalDirectory runs the same workloads on a local filesystem, to show that the models demand
// no more than Linux provides there. The models are weaker than atomic calls in these ways:
//
//   - link resolves its source, and any call its parent directory, before the call takes effect.
//   - A rename that fails because of its target may have looked up its source earlier.
//   - On the local filesystem alone, a call may fail with ENOENT just before a removal takes effect.
//   - A read is atomic only byte by byte.
//   - A mapped store takes effect between the store and the return of msync or unlock.
//   - A mount may see its own buffered write or mapped store before that takes effect.
//   - A read never overlaps a truncation on the same mount, because ext4 may return zeros then.
//
// One wrong result is the kernel's: after another mount's truncation, SEEK_END may give a size that the
// kernel has kept (kernelsize_test.go). It is excused only where the kernel can cause it, and a workload
// fails if more than a small share is (excuses_test.go).
package linearizable
