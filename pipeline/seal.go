package pipeline

import "net"

// tlsConn is a connection whose encryption is separate from its I/O, as in package auth. A
// tls.Conn's Write may block and makes a system call for each record.
type tlsConn interface {
	NetConn() net.Conn
	Seal(dst, p []byte) ([]byte, error)
}

const (
	recordSize     = 16 << 10 // bytes of plaintext
	recordOverhead = 22       // header, content type and tag of TLS 1.3
	// sealRecords bounds the ciphertext that a connection holds. It fits a pooled buffer, and stays
	// in the CPU's cache until it is written.
	sealRecords = 15
)

// sealer encrypts a sender's batch piece by piece. It belongs to the writing role.
type sealer struct {
	conn   tlsConn  // nil: the connection is not encrypted
	plain  [][]byte // what is not encrypted yet of the batch
	buffer *Buffer  // holds the current piece; nil between batches
}

// sealedSize is an upper bound for the ciphertext of n bytes.
func sealedSize(n int) int { return n + (n/recordSize+1)*recordOverhead }

// next encrypts the next piece of the batch. The result is valid until the next call.
func (s *sealer) next() (piece []byte, err error) {
	if s.buffer == nil {
		size := 0
		for _, p := range s.plain {
			size += sealedSize(len(p))
		}
		s.buffer = GetBuffer(min(size, sealedSize(sealRecords*recordSize)))
	}
	piece = s.buffer.Bytes[:0]
	done := 0
	for ; done < len(s.plain) && err == nil; done++ {
		p, room := s.plain[done], cap(piece)-len(piece)
		if sealedSize(len(p)) > room { // take whole records only
			n := min(room/sealedSize(recordSize), len(p)/recordSize) * recordSize
			if piece, err = s.conn.Seal(piece, p[:n]); n < len(p) {
				s.plain[done] = p[n:]
				break
			}
			continue
		}
		piece, err = s.conn.Seal(piece, p)
	}
	s.plain = s.plain[:copy(s.plain, s.plain[done:])]
	return piece, err
}

// reset ends the batch.
func (s *sealer) reset() {
	if s.plain = s.plain[:0]; s.buffer != nil {
		s.buffer.Release()
		s.buffer = nil
	}
}
