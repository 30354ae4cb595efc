package output

import (
	"errors"
	"io"
	"strconv"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/rawjson"
	"github.com/distrifs/distrifs/proto"
)

// JSONFlag adds --json to a command.
func JSONFlag(c *cobra.Command) *bool {
	asJSON := c.Flags().Bool("json", false, "print JSON")
	cli.MarkSettings(c.Flags(), "json")
	return asJSON
}

// WriteJSON writes value as indented JSON.
func WriteJSON(w io.Writer, value any) error {
	text, err := rawjson.MarshalIndent(value, "")
	if err == nil {
		_, err = w.Write(append(text, '\n'))
	}
	return err
}

// FinishJSON prints the rows that a command has collected from its operands, even if some of them
// failed with err.
func FinishJSON[T any](w io.Writer, asJSON bool, rows []T, err error) error {
	if !asJSON || err != nil && len(rows) == 0 {
		return err
	}
	return errors.Join(err, WriteJSON(w, append([]T{}, rows...)))
}

// Object converts a message for WriteJSON, with the .proto field names and every field present.
// Unlike protojson, it keeps 64-bit integers as numbers.
func Object(m protoreflect.Message) map[string]any {
	object := map[string]any{}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		value := m.Get(field)
		if !field.IsList() {
			object[field.TextName()] = fieldValue(field, value)
			continue
		}
		list := make([]any, value.List().Len())
		for n := range list {
			list[n] = fieldValue(field, value.List().Get(n))
		}
		object[field.TextName()] = list
	}
	return object
}

func fieldValue(field protoreflect.FieldDescriptor, value protoreflect.Value) any {
	switch {
	case field.Kind() == protoreflect.MessageKind:
		return Object(value.Message())
	case field.FullName() == "distrifs.Policy.spread":
		return proto.Spread(value.Uint()).String()
	case field.FullName() == "distrifs.PolicyJob.path":
		return string(value.Bytes())
	}
	return value.Interface()
}

// Shown is an absolute path or an address as Printable has returned it, for the few keys that give
// names in that form. One that is not UTF-8 is written as every other such name.
func Shown(text string) string {
	if name, err := strconv.Unquote(text); err == nil && !utf8.ValidString(name) {
		return name
	}
	return text
}
