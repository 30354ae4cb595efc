// Package rawjson writes and reads JSON whose strings may be names, which need not be UTF-8. It has
// no state.
//
// The text is that of encoding/json, where an invalid byte becomes U+FFFD. Only a member with such a
// string gets a sibling, KEY_base64, with the exact bytes. If the member is an array, so is the
// sibling. Every JSON parser accepts this, unlike lone surrogates.
package rawjson
