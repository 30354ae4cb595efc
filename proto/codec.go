package proto

import (
	"bytes"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distrifs/distrifs/internal/printable"
)

// Protobuf refuses a string field that is not UTF-8, but mount points, data directories and the errors
// that name them are bytes. Such a string travels in the form of printable.Valid. A master keeps
// that form, so that its log and its metrics hold only UTF-8. A caller gets the bytes back.

// Marshal encodes a message, whatever bytes its strings hold.
func Marshal(m protobuf.Message) ([]byte, error) {
	data, err := protobuf.Marshal(m)
	if err != nil {
		return protobuf.Marshal(withValidStrings(m))
	}
	return data, nil
}

// UnmarshalReply is the inverse of Marshal.
func UnmarshalReply(data []byte, m protobuf.Message) error {
	err := protobuf.Unmarshal(data, m)
	if err == nil && bytes.Contains(data, []byte(printable.Mark)) {
		mapStrings(m.ProtoReflect(), printable.Raw)
	}
	return err
}

// ClientCodec makes a connection use Marshal and UnmarshalReply.
func ClientCodec() grpc.DialOption {
	return grpc.WithDefaultCallOptions(grpc.ForceCodecV2(clientCodec{codec{encoding.GetCodecV2(grpcproto.Name)}}))
}

// ServerCodec makes a server use Marshal.
func ServerCodec() grpc.ServerOption {
	return grpc.ForceServerCodecV2(codec{encoding.GetCodecV2(grpcproto.Name)})
}

type codec struct{ encoding.CodecV2 }

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	data, err := c.CodecV2.Marshal(v)
	if m, ok := v.(protobuf.Message); ok && err != nil {
		return c.CodecV2.Marshal(withValidStrings(m))
	}
	return data, err
}

type clientCodec struct{ codec }

func (clientCodec) Unmarshal(data mem.BufferSlice, v any) error {
	whole := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer whole.Free()
	return UnmarshalReply(whole.ReadOnlyData(), v.(protobuf.Message))
}

func withValidStrings(m protobuf.Message) protobuf.Message {
	m = protobuf.Clone(m)
	mapStrings(m.ProtoReflect(), printable.Valid)
	return m
}

func mapStrings(m protoreflect.Message, convert func(string) string) {
	EachMessage(m, func(m protoreflect.Message) {
		for field, value := range m.Range {
			switch {
			case field.Kind() != protoreflect.StringKind:
			case field.IsList():
				for i := range value.List().Len() {
					value.List().Set(i, protoreflect.ValueOfString(convert(value.List().Get(i).String())))
				}
			default:
				m.Set(field, protoreflect.ValueOfString(convert(value.String())))
			}
		}
	})
}

// EachMessage calls visit for m and every message in it. It skips maps, which hold only numbers.
func EachMessage(m protoreflect.Message, visit func(protoreflect.Message)) {
	visit(m)
	for field, value := range m.Range {
		switch {
		case field.Kind() != protoreflect.MessageKind || field.IsMap():
		case field.IsList():
			for i := range value.List().Len() {
				EachMessage(value.List().Get(i).Message(), visit)
			}
		default:
			EachMessage(value.Message(), visit)
		}
	}
}
