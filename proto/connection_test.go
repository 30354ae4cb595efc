package proto

import (
	"errors"
	"strconv"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestConnectionErrorsNameTheirCause(t *testing.T) {
	for cause, want := range map[string]string{
		"transport: Error while dialing: dial tcp a:1: refused": "unavailable: dial tcp a:1: refused",
		"error reading server preface: EOF":                     "unavailable: the peer did not answer as a master does: EOF",
		"error reading server preface: http2: frame too large":  "unavailable: " + ErrNotMaster.Error(),
	} {
		err := FromStatus(status.Error(codes.Unavailable, "connection error: desc = "+strconv.Quote(cause)))
		if err.Error() != want || errors.Is(err, ErrNotMaster) != (want == "unavailable: "+ErrNotMaster.Error()) {
			t.Errorf("%s: %v", cause, err)
		}
	}
}

func TestACauseThatRepeatsTheKindIsSaidOnce(t *testing.T) {
	err := &Error{Kind: IsDir, Op: "read", Subject: "d", Err: syscall.EISDIR}
	if got := err.Error(); got != "read d: is a directory" {
		t.Error(got)
	}
}

func TestFailuresOfGRPCItselfAreValues(t *testing.T) {
	err := FromStatus(status.Error(codes.Unavailable, `connection error: desc = "transport: Error while dialing: dial tcp a:1: refused"`))
	if cause, _ := errors.AsType[DialError](err); cause.Reason() != "refused" {
		t.Errorf("%v has the reason %q", err, cause.Reason())
	}
	if err := FromStatus(status.Error(codes.Unimplemented, "unknown service S")); !errors.Is(err, ErrUnimplemented) || KindOf(err) != NotSupported {
		t.Errorf("an unknown service gives %v", err)
	}
	if err := FromStatus(ToStatus(E(NotSupported, "", "", "not implemented"))); errors.Is(err, ErrUnimplemented) {
		t.Errorf("a handler's refusal gives %v", err)
	}
}
