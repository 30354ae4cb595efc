package background

import "context"

type key struct{}

var closed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Until returns a context for work that is in the background until promoted is closed.
func Until(ctx context.Context, promoted <-chan struct{}) context.Context {
	return context.WithValue(ctx, key{}, promoted)
}

// With returns a context for work that stays in the background.
func With(ctx context.Context) context.Context { return Until(ctx, nil) }

// Without returns a context for a part of the work that clients wait for.
func Without(ctx context.Context) context.Context { return Until(ctx, closed) }

// Promoted returns a channel that is closed unless the work is in the background.
func Promoted(ctx context.Context) <-chan struct{} {
	if promoted, ok := ctx.Value(key{}).(<-chan struct{}); ok {
		return promoted
	}
	return closed
}

// Is reports whether the work is in the background now.
func Is(ctx context.Context) bool {
	select {
	case <-Promoted(ctx):
		return false
	default:
		return true
	}
}
