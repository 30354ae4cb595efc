package expect

import (
	"errors"
	"testing"
)

// NoError ends the test if any of the errors is not nil.
func NoError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
