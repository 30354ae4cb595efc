package confirm

import (
	"context"
	"io"
	"strings"
	"testing"
)

func TestDestruction(t *testing.T) {
	const warning, question = "warning: 3 files\n", "Continue? [y/N] "
	for _, c := range []struct {
		interactive, yes bool
		input, output    string
		want             error
	}{
		{true, false, "y\n", warning + question, nil},
		{true, false, " YES \n", warning + question, nil},
		{true, false, "n\n", warning + question, ErrDeclined},
		{true, false, "\n", warning + question, ErrDeclined},
		{true, false, "", warning + question, ErrDeclined},
		{true, true, "n\n", warning, nil},
		{false, false, "n\n", warning, nil},
	} {
		var out strings.Builder
		err := console{strings.NewReader(c.input), &out, c.interactive}.destruction(t.Context(), c.yes, "3 files")
		if err != c.want || out.String() != c.output {
			t.Errorf("%+v: printed %q and returned %v", c, &out, err)
		}
	}
}

func TestASignalDeclines(t *testing.T) {
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if (console{in, io.Discard, true}).ask(ctx, "Continue?") {
		t.Error("an interrupted question counts as answered with yes")
	}
}
