package invariant

import "testing"

func TestChecksAreOffUntilEnabled(t *testing.T) {
	t.Cleanup(func() { enabled = false })
	if Enabled() != Always {
		t.Errorf("at the start, Enabled is %v", Enabled())
	}
	if Enable(); !Enabled() {
		t.Error("Enable had no effect")
	}
}

func TestViolationEndsWithTheHint(t *testing.T) {
	SetHint("replay: seed 7")
	defer func() {
		if got, want := recover(), Violation("broken invariant: 2 holders\nreplay: seed 7"); got != want {
			t.Errorf("the panic is %q, want %q", got, want)
		}
	}()
	Fail("%d holders", 2)
}
