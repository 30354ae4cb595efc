// Package procfs answers the mount's questions about the threads that call it. No other package
// draws conclusions about callers from /proc.
//
// A FUSE request carries only a thread ID, a user and a group, and where ID-mapped mounts are allowed,
// most lack the last two. Thread 0 is a caller outside the mount's PID namespace.
//
// Invariant: a question is answered with [Yes] or [No] only on evidence, and otherwise with [Unknown].
// /proc may be missing, hide other users' processes, belong to another PID namespace, or refuse a
// mount that may not trace the caller. A nil *[Status] and a zero [Activity] know nothing.
//
// # What a wrong or unknown answer costs
//
// FAULT marks a wrong result, as opposed to a delay or an error. docs/GUARANTEES.md and docs/POSIX.md
// describe those for users.
//
// About a thread's system call:
//
//   - [Threads.InPathCall]. Unknown costs a round trip. A wrong Yes would show stat(2) a directory's
//     stale size and times, so numbers that a 32-bit program uses for stat never count.
//   - [Threads.InRestartableLookup]. With Unknown, a directory that another mount has moved gets an alias
//     unless this mount is calm, so getcwd(3) inside it catches up later. FAULT: the holder of a directory's
//     lock can see the names as they are while a holder on another host works. A wrong Yes fails the call
//     with ESTALE.
//   - [Threads.InClose]. After a crash has lost a file's data, Unknown fails close(2) without counting
//     the loss as reported, so it is reported again.
//   - [Threads.InChown]. Unknown is taken for a write. FAULT: a user who may write to a file can then
//     clear its set-ID bits with chown(-1, -1), which should fail. A wrong Yes fails a write.
//   - [Threads.InRename]. With Unknown, a lookup that races with another mount's rename gets a decoy.
//     FAULT: a call that does not retry, such as connect(2), then misses the file. A wrong No would
//     let a rename succeed on two mounts.
//   - [Threads.OpensHandle]. With Unknown, a file that overlayfs has copied up can give ESTALE. A wrong No
//     fails the open with ESTALE.
//   - [Threads.InRead]. Asked only if the kernel may ignore a short read. Unknown is taken for a page
//     fault, which an error would turn into SIGBUS. That matters only where OpenFile does not help.
//   - [Threads.Reads]. With Unknown, a read takes no turn with buffered writes, and either may fail with EINTR
//     beside another mount's resize.
//   - [Threads.SleepsInRead]. Without it, a read may fail with EINTR beside an append and such a resize.
//   - [Threads.CopiesNoPage] and [Threads.InLockingCall]. With Unknown, a buffered write may fail with EINTR beside a
//     page fault, and that with SIGBUS beside an append. A wrong Yes would let a read end in zeros.
//   - [Threads.InFault]. FAULT: with Unknown, a mapping can show zeros beyond another mount's truncation.
//   - [Threads.InSplice]. Unknown is taken for a page fault. FAULT: the splice can then read zeros beside a resize.
//   - [Threads.WriteFlags]. Asked only if RWF_APPEND or RWF_NOAPPEND would move a write. With unknown
//     flags, a write that may be an append and would overwrite data fails once.
//   - [Threads.ContinuesWrite]. With Unknown, a large write beside another mount's truncation ends early, or the next
//     write fails once. A wrong Yes would discard a write that follows a truncation.
//   - [Threads.Buffers]. FAULT: if it is unknown, another mount can append within an append of many buffers.
//   - [Threads.Descriptor]. Without it, the kernel drops a file's pages for the mount's own write.
//   - [Threads.InFtruncate]. With Unknown, a truncation that may be the kernel's rollback of a failed
//     WRITE fails once. FAULT: the rollback of a write that sent no WRITE, as after EFAULT, is applied.
//
// About a thread's process:
//
//   - [Threads.Dying]. With Unknown, a killed caller waits for its reply, up to the I/O timeout. A wrong
//     Yes fails the call with EINTR.
//   - [Threads.IsUmount]. With Unknown, umount(8) may skip the helper, and return before the data is
//     saved. Another program of that name gets EAGAIN from statfs(2).
//   - [Threads.Visible] says whether the questions on an Activity can be answered. If not, the caller
//     gets no cached entries or pages.
//   - [Threads.OpenFile] shows the kernel's size of a file. Without it, a read that meets another mount's
//     truncation may fail with EINTR.
//   - [Threads.Using] finds the threads that may be reading a file from the page cache. FAULT: it misses
//     hidden ones that splice or have a visible caller's descriptor, which can then read zeros.
//
// About a thread's progress:
//
//   - [Activity.Idle]. Unknown keeps a reply tracked. A wrong Yes costs the same as the next one.
//   - [Activity.ProgressedSince]. Unknown delays a recall or a write. FAULT: the wait ends after 30 s,
//     with a warning, and the kernel may then cache a stale entry until it times out. A wrong Yes
//     would have that effect at once.
//   - [Activity.WaitsForPage]. Unknown delays a file's growth by up to 30 s, which then fails. A wrong No
//     would store zeros.
//   - [Activity.Blocked]. Asked about a [Threads.Notifier]. With Unknown, a short READ fails after
//     250 ms and is repeated, and the probe of the kernel relies on its second test. A wrong Yes would
//     let a read end in zeros.
//
// About locks on directories:
//
//   - [Flocks.HeldBy] finds only the locks of processes that the mount may inspect, and misses a descriptor
//     that came through a socket. FAULT: such a lock is local to the host.
//   - [Flocks.Current]. Unknown keeps the master's lock. A wrong No lets another host work before the
//     holder's next request.
//   - [Flocks.Descends]. With Unknown, a wait for another host may be taken for a deadlock, and the
//     write-back of a mapping for that of the lock's holder.
//
// About the kernel's flusher:
//
//   - [FlushesUnasked]. With Unknown, periodic write-back syncs the mount and drops the pages of files that
//     can be mapped for writing. A wrong Yes would let syncfs return early.
//
// About a thread's rights:
//
//   - [Status.Has], [Status.HasOver], [Status.HasGlobally] and [Status.HasFileCapabilities]. With Unknown,
//     the kernel's permission check stands, and only user 0 has capabilities. So a user 0 without
//     CAP_SYS_ADMIN may restart the mount. FAULT: where the kernel decides nothing, another user with
//     CAP_FSETID loses set-ID bits, and a call that races with another mount's chown may be judged by
//     the old owner.
//   - [Status.User] and [ViewOf]. A caller without a user is refused what only root or the mount's owner
//     may do, and its changes wait for the master.
//   - [Status.ProcessID]. For an unknown process, the loss of any wal-index lock fails its writes.
//   - [ReadOnlyPaths] fails, and with it the restore from the trash.
//   - [HasOutsiders]. Unless it is No, ID-mapped mounts need the option idmap. After a wrong No, the
//     outsiders have no user.
//   - [ProcessOf] only labels diagnostics.
//
// Flocks.mu comes before those of its open files. All others are leaves.
// Each call reads /proc and may block briefly.
package procfs
