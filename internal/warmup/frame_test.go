package warmup

import (
	"encoding/hex"
	"testing"
)

// A command and a mount of different releases must agree.
func TestFramesDoNotChange(t *testing.T) {
	request := Request{Offset: 1 << 32, Length: 2, Load: true}.Frame()
	if got := hex.EncodeToString(request[:14]); got != "0000000001000000020000000100" {
		t.Errorf("request %s", got)
	}
	reply := Reply{1, 2, 3, 4, CacheFailed, "no"}.Frame()
	if got := hex.EncodeToString(reply[:36]); got != "0100000000000000020000000000000003000000000000000400000000000000026e6f00" {
		t.Errorf("reply %s", got)
	}
}

func FuzzFrame(f *testing.F) {
	f.Add([]byte("\x01\x00\x00\x00\x00\x00\x00\x00\x00\x10\x00\x00\x01"))
	f.Fuzz(func(t *testing.T, data []byte) {
		var frame Frame
		copy(frame[:], data)
		if frame.Reply().Frame() != frame {
			t.Errorf("the reply %+v has another frame", frame.Reply())
		}
		if r, ok := frame.Request(); ok {
			if again := r.Frame(); [13]byte(again[:]) != [13]byte(frame[:]) || r.Offset < 0 || r.Length > MaxLength {
				t.Errorf("accepted %+v", r)
			}
		}
	})
}
