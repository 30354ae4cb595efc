package stride

import "github.com/distrifs/distrifs/internal/byterange"

// Write is a write that needs a lease. The zero value needs the whole file.
type Write struct {
	Bytes byterange.Range
	Gap   bool              // it starts beyond the known end of the file
	Next  byterange.Stripes // from Predict
}

// Predictor follows the writes of one descriptor. Adjacent writes form a run, so a stripe may be
// written in pieces. The zero value has seen no write.
type Predictor struct {
	hull byterange.Range // of all writes
	run  byterange.Range // the last one
	last step            // from the run before it

	// The last step that was taken twice in a row, and the start of a run that it led to. They outlast
	// other steps, such as a return to the start of the file.
	regular step
	anchor  uint64
}

// step is the length of a run, and the distance from its start to that of the next.
type step struct {
	length uint64
	stride int64
}

func (s step) distance() uint64 { return uint64(max(s.stride, -s.stride)) }

// Add records a write that is not empty.
func (p *Predictor) Add(w byterange.Range) {
	if p.hull.End == 0 {
		p.hull, p.run = w, w
		return
	}
	if p.hull = byterange.Hull(p.hull, w); w.Start == p.run.End {
		p.run.End = w.End
		return
	}
	s := step{length: p.run.End - p.run.Start, stride: int64(w.Start - p.run.Start)}
	if s == p.last && s.distance() > s.length {
		p.regular, p.anchor = s, w.Start
	}
	p.run, p.last = w, s
}

// Predict returns the bytes that are likely to follow a write, which was not added yet. If it lies in
// a regular stripe, those are the next stripes. Otherwise they are the part of its chunks that the
// descriptor has been writing in, and the rest of them in the direction in which that part grows.
func (p Predictor) Predict(w byterange.Range, chunkSize uint64) byterange.Stripes {
	before := p.hull
	p.Add(w)
	if s, ok := p.stripes(w); ok {
		return s
	}
	r := byterange.Widen(w, chunkSize)
	if w.Start >= before.Start {
		r.Start = max(r.Start, p.hull.Start)
	}
	if w.End <= before.End {
		r.End = min(r.End, p.hull.End)
	}
	return byterange.Stripes{Start: r.Start, Length: r.End - r.Start, Count: 1}
}

func (p *Predictor) stripes(w byterange.Range) (s byterange.Stripes, ok bool) {
	distance := p.regular.distance()
	if distance == 0 {
		return s, false
	}
	phase := (w.Start + distance - p.anchor%distance) % distance
	if phase > w.Start || phase+w.End-w.Start > p.regular.length {
		return s, false
	}
	s = byterange.Stripes{Start: w.Start - phase, Length: p.regular.length, Stride: distance, Count: byterange.MaxStripes}
	if p.regular.stride < 0 {
		s.Count = min(s.Count, s.Start/distance+1)
		s.Start -= (s.Count - 1) * distance
	}
	return s, true
}
