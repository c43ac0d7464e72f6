package formats

import (
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/metasvc/version"
	_ "github.com/trivium-mq/trivium/protocols/bridge" // registers all schemas
)

// schemaFile is also the baseline of `buf breaking`.
const schemaFile = "schema.binpb"

// Unlike `buf breaking`, this test also fails for an added field or call, which the previous release lacks.
func TestFormatOfProtobufSchemas(t *testing.T) {
	current := new(descriptorpb.FileDescriptorSet)
	for _, top := range []string{"kernel", "metasvc", "protocols"} {
		harness.Must(t, fs.WalkDir(os.DirFS("../../.."), top, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".proto") {
				return err
			}
			file, err := protoregistry.GlobalFiles.FindFileByPath(name)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			current.File = append(current.File, protodesc.ToFileDescriptorProto(file))
			return nil
		}))
	}

	if Writing() {
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(current)
		harness.Must(t, err)
		Write(t, schemaFile, data)
	}

	stored := new(descriptorpb.FileDescriptorSet)
	harness.Must(t, proto.Unmarshal(Read(t, version.Latest, schemaFile), stored))
	Compare(t, version.Latest, "a protobuf schema", wireElements(current), wireElements(stored))
}

// wireElements lists the fields, enum values and calls of a schema. It omits the names of fields
// and values, which may change.
func wireElements(set *descriptorpb.FileDescriptorSet) (list []string) {
	var add func(scope string, messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto)
	add = func(scope string, messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto) {
		for _, e := range enums {
			for _, value := range e.Value {
				list = append(list, fmt.Sprintf("%s.%s value %d", scope, e.GetName(), value.GetNumber()))
			}
		}
		for _, m := range messages {
			name := scope + "." + m.GetName()
			for _, f := range m.Field {
				list = append(list, fmt.Sprintf("%s field %d: %v %v %s oneof=%t",
					name, f.GetNumber(), f.GetLabel(), f.GetType(), f.GetTypeName(), f.OneofIndex != nil))
			}
			add(name, m.NestedType, m.EnumType)
		}
	}

	for _, file := range set.File {
		add(file.GetPackage(), file.MessageType, file.EnumType)
		for _, s := range file.Service {
			for _, m := range s.Method {
				list = append(list, fmt.Sprintf("%s.%s/%s(%s) %s streams=%t,%t", file.GetPackage(), s.GetName(), m.GetName(),
					m.GetInputType(), m.GetOutputType(), m.GetClientStreaming(), m.GetServerStreaming()))
			}
		}
	}

	slices.Sort(list)
	return list
}
