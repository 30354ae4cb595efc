package files

import (
	"errors"
	"fmt"
)

// maxFailures is how many errors of a tree walk are named.
const maxFailures = 10

// failures collects the errors that a tree walk continues after.
type failures struct {
	first []error
	more  int
}

func (f *failures) add(err error) {
	if len(f.first) < maxFailures {
		f.first = append(f.first, err)
	} else {
		f.more++
	}
}

func (f *failures) err() error {
	if f.more > 0 {
		return fmt.Errorf("%w; and %d more", errors.Join(f.first...), f.more)
	}
	return errors.Join(f.first...)
}
