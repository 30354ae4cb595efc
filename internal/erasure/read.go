package erasure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Source is where the shards of one chunk are stored.
type Source interface {
	// Read fills the buffers, which meet at cell boundaries, with the verified bytes of a shard from
	// off on. It is called concurrently, and returns promptly when ctx ends.
	Read(ctx context.Context, shard int, buffers [][]byte, off int64) error
	// Suspect reports whether a shard should be asked only when the others do not suffice.
	Suspect(shard int) bool
	// HedgeDelay returns how long n bytes of a shard may take before the request counts as slow.
	HedgeDelay(n int) time.Duration
	// AllowHedge reports whether a slow read may ask all other shards too.
	AllowHedge() bool
}

// Size returns the number of bytes that the buffers of a Source's Read hold.
func Size(buffers [][]byte) (n int) {
	for _, p := range buffers {
		n += len(p)
	}
	return n
}

// ErrSlow is the cause with which a slow request is canceled after other shards have replaced it.
var ErrSlow = errors.New("the shard was slow, and was decoded from others")

// Read fills p from offset off of the chunk, and returns how many bytes lie before its end. It asks
// each data shard once for its share, straight into p. It decodes those that are suspect, fail or
// are slow, which takes about (k+m)/k times as much memory as p. After an error p holds anything.
func (l Layout) Read(ctx context.Context, source Source, p []byte, off int64) (n int, err error) {
	end := min(off+int64(len(p)), l.Length)
	if off >= end {
		return 0, nil
	}
	shards := make([]shardState, l.Shards())
	for part := range l.Parts(off, end) {
		s := &shards[part.Shard]
		if s.into == nil {
			s.into, s.wanted.from = make([][]byte, 0, len(p)/(l.Cell*l.Data)+2), part.ShardOffset
		}
		s.into, s.wanted.to = append(s.into, p[part.Offset-off:][:part.Length]), part.ShardOffset+part.Length
	}
	if err := l.fetch(ctx, source, shards); err != nil {
		return 0, err
	}
	return int(end - off), nil
}

// ReadShard is Read for one shard. Decoding it takes up to k+m times as much memory as p.
func (l Layout) ReadShard(ctx context.Context, source Source, shard int, p []byte, off int64) (n int, err error) {
	end := min(off+int64(len(p)), l.ShardLength(shard))
	if off >= end {
		return 0, nil
	}
	shards := make([]shardState, l.Shards())
	shards[shard] = shardState{wanted: span{off, end}, into: [][]byte{p[:end-off]}}
	if err := l.fetch(ctx, source, shards); err != nil {
		return 0, err
	}
	return int(end - off), nil
}

// fetcher serves one read. It is done when it has the wanted range of every shard, or the whole
// window of any k shards. Only the goroutine that calls fetch uses it.
type fetcher struct {
	source  Source
	window  *Window
	shards  []shardState
	replies chan reply
	pending int
}

type shardState struct {
	wanted  span
	into    [][]byte // the caller's buffers for it
	suspect bool
	asked   span
	pending int
	err     error
}

type reply struct {
	shard int
	err   error
}

// fetch fills the buffers for the wanted ranges, of which at least one is not empty.
func (l Layout) fetch(ctx context.Context, source Source, shards []shardState) error {
	f := fetcher{source: source, shards: shards, replies: make(chan reply, 3*len(shards))}
	hull := span{from: l.Length}
	for shard := range shards {
		s := &shards[shard]
		if s.suspect = source.Suspect(shard); !s.wanted.empty() {
			hull = span{min(hull.from, s.wanted.from), max(hull.to, s.wanted.to)}
		}
	}
	f.window = l.Window(hull.from, hull.to)
	defer f.window.Release()

	ctx, cancel := context.WithCancelCause(ctx)
	err := f.run(ctx)
	sources, missing := f.complete(), f.missing()
	if err == nil && len(missing) > 0 {
		cancel(ErrSlow)
	}
	for cancel(nil); f.pending > 0; f.pending-- { // they still write to the buffers
		<-f.replies
	}
	if err != nil || len(missing) == 0 {
		return err
	}
	return f.decode(sources, missing)
}

// decode computes the wanted ranges of the missing shards.
func (f *fetcher) decode(sources, missing []int) error {
	for _, shard := range sources {
		s := &f.shards[shard]
		memory := f.window.bytes(shard, s.wanted)
		for _, p := range s.into {
			memory = memory[copy(memory, p):]
		}
	}
	if err := f.window.decode(f.window, sources, missing); err != nil {
		return err
	}
	for _, shard := range missing {
		s := &f.shards[shard]
		memory := f.window.bytes(shard, s.wanted)
		for _, p := range s.into {
			memory = memory[copy(p, memory):]
		}
	}
	return nil
}

func (f *fetcher) run(ctx context.Context) error {
	k := f.window.layout.Data
	if slices.ContainsFunc(f.shards, func(s shardState) bool { return s.suspect && !s.wanted.empty() }) {
		f.widen(ctx, k)
	} else {
		for shard, s := range f.shards {
			f.ask(ctx, shard, s.wanted)
		}
	}
	delay := f.source.HedgeDelay(int(f.window.span.to - f.window.span.from))
	slow := time.NewTimer(delay)
	defer slow.Stop()
	for len(f.missing()) > 0 && len(f.complete()) < k {
		if f.pending == 0 {
			return f.failure()
		}
		select {
		case r := <-f.replies:
			s := &f.shards[r.shard]
			f.pending--
			if s.pending--; r.err == nil {
				continue
			}
			if s.err = r.err; ctx.Err() != nil {
				return r.err
			}
			f.widen(ctx, k)
		case <-slow.C:
			if f.awaitsSuspect() || f.source.AllowHedge() {
				f.widen(ctx, len(f.shards))
			} else {
				slow.Reset(delay)
			}
		}
	}
	return nil
}

// widen asks for the whole window until count shards that have not failed were asked for it. It
// prefers shards that are not suspect, and among those data shards, which need no decoding.
func (f *fetcher) widen(ctx context.Context, count int) {
	for _, suspect := range []bool{false, true} {
		for shard := range f.shards {
			if s := &f.shards[shard]; count > 0 && s.err == nil && s.suspect == suspect {
				f.ask(ctx, shard, f.window.span)
				count--
			}
		}
	}
}

// ask requests what has not been requested yet of the shard's wanted range or of the whole window.
// The wanted range goes to the caller's buffers, and the rest to the window.
func (f *fetcher) ask(ctx context.Context, shard int, r span) {
	s := &f.shards[shard]
	if s.asked == r {
		return
	}
	if s.asked.empty() && !s.wanted.empty() {
		f.request(ctx, shard, s.into, s.wanted.from)
	}
	rest := [2]span{r}
	if !s.wanted.empty() {
		rest = [2]span{{r.from, s.wanted.from}, {s.wanted.to, r.to}}
	}
	for _, part := range rest {
		if p := f.window.bytes(shard, part); len(p) > 0 {
			f.request(ctx, shard, [][]byte{p}, part.from)
		}
	}
	s.asked = r
}

func (f *fetcher) request(ctx context.Context, shard int, buffers [][]byte, off int64) {
	f.shards[shard].pending++
	f.pending++
	source, replies := f.source, f.replies
	go func() { replies <- reply{shard, source.Read(ctx, shard, buffers, off)} }()
}

func (s *shardState) delivered() bool { return !s.asked.empty() && s.pending == 0 && s.err == nil }

// complete lists the shards whose whole window has arrived.
func (f *fetcher) complete() (list []int) {
	for shard := range f.shards {
		if s := &f.shards[shard]; s.delivered() && s.asked == f.window.span {
			list = append(list, shard)
		}
	}
	return list
}

// missing lists the shards whose wanted range has not arrived.
func (f *fetcher) missing() (list []int) {
	for shard := range f.shards {
		if s := &f.shards[shard]; !s.wanted.empty() && !s.delivered() {
			list = append(list, shard)
		}
	}
	return list
}

// awaitsSuspect reports whether a shard that owes a reply is suspect by now.
func (f *fetcher) awaitsSuspect() bool {
	for shard, s := range f.shards {
		if s.pending > 0 && f.source.Suspect(shard) {
			return true
		}
	}
	return false
}

// failure is DataCorrupt only if damage alone explains it, so that callers retry otherwise.
func (f *fetcher) failure() error {
	l := f.window.layout
	var cause error
	failed, corrupt := 0, 0
	for _, s := range f.shards {
		if s.err == nil {
			continue
		}
		if failed++; proto.KindOf(s.err) == proto.DataCorrupt {
			corrupt++
		}
		if cause == nil || proto.KindOf(cause) == proto.DataCorrupt {
			cause = s.err
		}
	}
	kind := proto.Unavailable
	if corrupt > l.Parity {
		kind = proto.DataCorrupt
	}
	return &proto.Error{Kind: kind, Op: "decode", Err: cause, Detail: fmt.Sprintf(
		"%d of %d shards failed, and %d are needed", failed, l.Shards(), l.Data)}
}
