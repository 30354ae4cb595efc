package pathcache

import "context"

type key struct{}

// Mark returns the context with which to dial such a client.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// IsMarked reports whether a context comes from Mark.
func IsMarked(ctx context.Context) bool { return ctx.Value(key{}) != nil }
