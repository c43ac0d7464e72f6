package catalog

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalogpb"
	"github.com/trivium-mq/trivium/metasvc/version"
)

func supporting(id string, latest version.Number) Node {
	return Node{ID: id, Raft: id, Version: "program " + id, Supports: version.Range{Min: 1, Max: latest}}
}

func TestFinalizeNeedsEveryMember(t *testing.T) {
	s := with(t, &State{}, PutNode{supporting("1", 2)}, PutNode{supporting("2", 3)}, PutNode{supporting("3", 1)})
	if _, err := s.Finalize(); kernel.CodeOf(err) != kernel.CodePrecondition ||
		!strings.Contains(err.Error(), "node 3 runs program 3") {
		t.Errorf("Finalize with an old member: got %v, want CodePrecondition that names node 3", err)
	}

	ops, err := s.Finalize(supporting("3", 2))
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := with(t, s, PutNode{supporting("1", 1)}).Apply(ops); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("finalizing after a concurrent rollback: got %v, want CodePrecondition", err)
	}

	s = with(t, s, ops...)
	s = with(t, s, RaiseVersion{Version: 1}, ForgetNodes{})
	if s.Version() != 2 {
		t.Errorf("cluster version = %d, want 2", s.Version())
	}
	refused(t, s, kernel.CodePrecondition, PutNode{supporting("4", 1)})
}

func TestSnapshotOfALaterVersionIsRefused(t *testing.T) {
	var b bytes.Buffer
	if err := with(t, &State{}, RaiseVersion{version.Latest + 1, "99.0.0"}).Write(&b); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(&b); !errors.Is(err, version.ErrUnsupported) || !strings.Contains(err.Error(), "99.0.0") {
		t.Errorf("Read: got %v, want ErrUnsupported that names the release", err)
	}
}

func TestUnknownFieldOfACommandIsRefused(t *testing.T) {
	tenant := &catalogpb.Tenant{Name: []byte("t")}
	tenant.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 1))
	b, err := proto.MarshalOptions{}.MarshalAppend([]byte{Version}, &catalogpb.Command{
		Ops: []*catalogpb.Op{{Op: &catalogpb.Op_PutTenant{PutTenant: tenant}}},
	})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := DecodeCommand(b); !errors.Is(err, ErrVersion) {
		t.Errorf("DecodeCommand: got %v, want ErrVersion", err)
	}
}
