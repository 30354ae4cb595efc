package state

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A job applies a policy to a tree. The state holds only what was asked for: the leader walks the
// tree and logs the inodes to change, and its successor skips those that are done.
//
// In a checkpoint a job is u64 id, u64 root, u32 policy number, u64 inodes changed, u32 uid, u32 gid,
// list of u32 (groups), u8 privileges, bytes path.

// Limits of jobs.
const (
	MaxPolicyJobs = 64
	MaxRestamp    = 1 << 12 // inodes in one command
)

// PolicyJob is an unfinished job.
type PolicyJob struct {
	ID      uint64
	Root    proto.InodeID
	Cred    Cred // of whoever started it
	Path    string
	Changed uint64 // inodes so far

	number uint32 // that directories get
}

// PolicyJobs lists the jobs, oldest first. The list is never modified, and must not be.
func (s *State) PolicyJobs() []PolicyJob { return s.policyJobs }

// JobPolicy returns the policy that a job gives files.
func (s *State) JobPolicy(job *PolicyJob) proto.Policy { return s.policy(s.orDefault(job.number)) }

// CoveringJob returns the oldest job whose tree contains a directory.
func (s *State) CoveringJob(dir proto.InodeID) (job PolicyJob, ok bool) {
	if i := s.covering(s.policyJobs, dir); i >= 0 {
		return s.policyJobs[i], true
	}
	return job, false
}

// covering returns the index of the first job whose tree contains a directory, or -1.
func (t *tables) covering(jobs []PolicyJob, dir proto.InodeID) int {
	start, kind := t.dirSlot(dir, &Cred{})
	return slices.IndexFunc(jobs, func(job PolicyJob) bool {
		for at, below := start, uint32(0); kind == proto.OK && at != below; at, below = t.directory(at).parent, at {
			if t.inodeID(at) == job.Root {
				return true
			}
		}
		return false
	})
}

// NeedsRestamp reports whether a job has yet to change an inode. denied: it would, but may not.
func (s *State) NeedsRestamp(job *PolicyJob, ino proto.InodeID) (needs, denied bool) {
	slot, ok := s.inode(ino)
	if !ok || ino == proto.RootInode || s.policyNumber(slot) == s.numberFor(s.inodes.get(slot).kind(), job.number) {
		return false, false
	}
	needs = job.Cred.Owns(s.perms(slot))
	return needs, !needs
}

func (c *SetPolicy) replaces(job PolicyJob) bool {
	return c.Recursive && c.Inode == job.Root && (c.Cred.UID == job.Cred.UID || c.Cred.Has(proto.PrivilegeOwner))
}

func (c *SetPolicy) addJob(t *tables, number uint32) (id uint64) {
	job := PolicyJob{ID: max(t.applied, 1), Root: c.Inode, Cred: c.Cred, Path: c.Path, number: number}
	if n := len(t.policyJobs); n > 0 {
		job.ID = max(job.ID, t.policyJobs[n-1].ID+1)
	}
	t.policyJobs = append(slices.DeleteFunc(slices.Clone(t.policyJobs), c.replaces), job)
	return job.ID
}

// Restamp gives inodes the policy of a job. It skips those that are gone, have the policy, or do
// not belong to the job's user. NotFound: the job has ended or was replaced.
type Restamp struct {
	Job    uint64
	Inodes []proto.InodeID // at most MaxRestamp
	Done   bool            // end the job
}

func (*Restamp) Op() Op                     { return OpRestamp }
func (c *Restamp) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *Restamp) fields(f codec) codec     { return f.u64(&c.Job).inodes(&c.Inodes).flag(&c.Done) }

func (c *Restamp) apply(s *State) Result {
	i := slices.IndexFunc(s.policyJobs, func(job PolicyJob) bool { return job.ID == c.Job })
	switch {
	case i < 0:
		return Result{Kind: proto.NotFound}
	case len(c.Inodes) > MaxRestamp:
		return Result{Kind: proto.Invalid}
	}
	s.policyJobs = slices.Clone(s.policyJobs) // snapshots and readers share the list
	job := &s.policyJobs[i]
	for _, ino := range c.Inodes {
		if needs, _ := s.NeedsRestamp(job, ino); needs {
			s.openUnseen(ino.Slot()).stampPolicy(s.numberFor(s.inodes.get(ino.Slot()).kind(), job.number))
			job.Changed++
		}
	}
	if c.Done {
		s.policyJobs = slices.Delete(s.policyJobs, i, i+1)
	}
	return Result{}
}

func (w *checkpointWriter) policyJobs(t *tables) {
	w.begin(sectionPolicyJobs)
	for _, job := range t.policyJobs {
		w.u64(job.ID)
		w.u64(uint64(job.Root))
		w.u32(job.number)
		w.u64(job.Changed)
		w.u32(job.Cred.UID)
		w.u32(job.Cred.GID)
		put32s(&w.put, job.Cred.Groups)
		w.u8(uint8(job.Cred.Privileges))
		w.bytes([]byte(job.Path))
		w.next()
	}
}

func (l *loader) loadPolicyJob() {
	job := PolicyJob{
		ID: l.u64(), Root: l.take.inode(), number: l.u32(), Changed: l.u64(),
		Cred: Cred{UID: l.u32(), GID: l.u32(), Groups: take32s[uint32](&l.take), Privileges: proto.Privileges(l.u8())},
		Path: string(l.bytes()),
	}
	n := len(l.policyJobs)
	ok := l.level >= 6 && n < MaxPolicyJobs && job.number <= uint32(len(l.policies)) && len(job.Path) <= MaxAddress
	l.check(ok && (n == 0 || job.ID > l.policyJobs[n-1].ID), "a policy job out of order or range")
	l.policyJobs = append(l.policyJobs, job)
}
