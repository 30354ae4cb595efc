package rawjson

import (
	"bytes"
	"encoding/base64"
	v1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/distrifs/distrifs/internal/printable"
)

const suffix = "_base64"

// Strings pass through the library in the form of printable.Valid.
var (
	options = json.JoinOptions(v1.DefaultOptionsV1(),
		json.WithMarshalers(json.MarshalToFunc(func(e *jsontext.Encoder, s string) error {
			if utf8.ValidString(s) {
				return errors.ErrUnsupported // the default encoding
			}
			return e.WriteToken(jsontext.String(printable.Valid(s)))
		})),
		json.WithUnmarshalers(json.UnmarshalFunc(func(text []byte, s *string) error {
			err := v1.Unmarshal(text, s)
			*s = printable.Raw(*s)
			return err
		})))
	encodedMark = []byte("\uFFFD" + `\u0000`)
)

// Marshal is like that of encoding/json.
func Marshal(value any) ([]byte, error) {
	text, err := json.Marshal(value, options)
	if err != nil || !bytes.Contains(text, encodedMark) {
		return text, err
	}
	var out bytes.Buffer
	_, _, err = addSiblings(jsontext.NewEncoder(&out, options), jsontext.NewDecoder(bytes.NewReader(text), options))
	return bytes.TrimSpace(out.Bytes()), err
}

// MarshalIndent is like that of encoding/json, with an indent of two spaces.
func MarshalIndent(value any, prefix string) ([]byte, error) {
	text, err := Marshal(value)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = v1.Indent(&out, text, prefix, "  ")
	return out.Bytes(), err
}

// Write writes value as one line.
func Write(w io.Writer, value any) error {
	text, err := Marshal(value)
	if err == nil {
		_, err = w.Write(append(text, '\n'))
	}
	return err
}

// addSiblings copies one value. It returns the sibling's value, and whether one is needed.
func addSiblings(to *jsontext.Encoder, from *jsontext.Decoder) (exact any, lossy bool, err error) {
	token, err := from.ReadToken()
	if err != nil {
		return nil, false, err
	}
	kind := token.Kind()
	if kind == '"' {
		raw := printable.Raw(token.String())
		return []byte(raw), !utf8.ValidString(raw), to.WriteToken(jsontext.String(raw))
	}
	if err := to.WriteToken(token); err != nil || kind != '{' && kind != '[' {
		return nil, false, err
	}
	elements := []any{}
	for next := from.PeekKind(); next != '}' && next != ']'; next = from.PeekKind() {
		var key string
		if kind == '{' {
			if err := errors.Join(json.UnmarshalDecode(from, &key), to.WriteToken(jsontext.String(key))); err != nil {
				return nil, false, err
			}
		}
		element, needed, err := addSiblings(to, from)
		if kind == '[' {
			elements, lossy = append(elements, element), lossy || needed
		} else if needed && err == nil {
			err = errors.Join(to.WriteToken(jsontext.String(key+suffix)), json.MarshalEncode(to, element))
		}
		if err != nil {
			return nil, false, err
		}
	}
	if token, err = from.ReadToken(); err == nil {
		err = to.WriteToken(token)
	}
	if kind == '{' {
		return nil, false, err
	}
	return elements, lossy, err
}

// Unmarshal is the inverse of Marshal, and otherwise like that of encoding/json.
func Unmarshal(text []byte, value any) error {
	if !bytes.Contains(text, []byte(suffix)) || !v1.Valid(text) {
		return v1.Unmarshal(text, value)
	}
	var tree any
	decoder := v1.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&tree); err != nil {
		return err
	}
	text, err := v1.Marshal(mergeSiblings(tree, nil))
	if err != nil {
		return err
	}
	return json.Unmarshal(text, value, options)
}

// mergeSiblings returns value with the strings of its sibling, which may be nil.
func mergeSiblings(value, sibling any) any {
	switch v := value.(type) {
	case string:
		encoded, _ := sibling.(string)
		// A program that changed the string without knowing of its sibling has the last word.
		if raw, err := base64.StdEncoding.DecodeString(encoded); err == nil && string([]rune(string(raw))) == v {
			return printable.Valid(string(raw))
		}
	case []any:
		siblings, _ := sibling.([]any)
		if len(siblings) != len(v) {
			siblings = make([]any, len(v))
		}
		for i := range v {
			v[i] = mergeSiblings(v[i], siblings[i])
		}
	case map[string]any:
		for key := range v {
			if !strings.HasSuffix(key, suffix) {
				v[key] = mergeSiblings(v[key], v[key+suffix])
			}
		}
	}
	return value
}
