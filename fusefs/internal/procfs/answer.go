package procfs

// Answer is what /proc says to a question. Compare it with the one value that is safe to act on.
type Answer uint8

// The answers.
const (
	Unknown Answer = iota
	No
	Yes
)

// answer is Yes or No if known is set.
func answer(known, yes bool) Answer {
	switch {
	case !known:
		return Unknown
	case yes:
		return Yes
	}
	return No
}
