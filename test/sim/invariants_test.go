package sim

import "github.com/distrifs/distrifs/internal/invariant"

func init() { invariant.Enable() }
