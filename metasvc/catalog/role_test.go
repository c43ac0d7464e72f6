package catalog

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestSnapshotKeepsRolesAndRevocations(t *testing.T) {
	role := kernel.Role{
		Name:        "r",
		Description: "d",
		Tags:        []string{"t"},
		Rules: []kernel.Rule{{
			Tenant:    "*",
			Configure: "c",
			Write:     "w",
			Read:      "r",
			Topics:    []kernel.TopicRule{{Exchange: "x", Write: "tw", Read: "tr"}},
		}},
	}

	s := &State{}
	for _, op := range []Op{
		PutRole{role}, PutUser{kernel.User{Name: "u", Roles: []string{"gone", "r"}}}, DropRole{"gone"},
		PutRevocation{User: "ext:a:restored", Time: 1}, PutRevocation{User: "ext:a:revoked", Time: 2}, PutRevocation{
			User:   "ext:a:restored",
			Time:   1,
			Lifted: true,
		},
	} {
		s.revision++
		if err := decodeOp(encodeOp(op)).apply(s, &Result{}); err != nil {
			t.Fatal(err)
		}
	}

	var snapshot bytes.Buffer
	if err := s.Write(&snapshot); err != nil {
		t.Fatal(err)
	}
	s, err := Read(&snapshot)
	if err != nil {
		t.Fatal(err)
	}

	if got, _ := s.Role("r"); !reflect.DeepEqual(got, &role) {
		t.Errorf("role = %+v, want %+v", got, role)
	}
	if u, _ := s.User("u"); !reflect.DeepEqual(u.Roles, []string{"r"}) {
		t.Errorf("roles of the user = %v, want only r", u.Roles)
	}

	for user, want := range map[string]uint64{"ext:a:other": 1, "ext:a:revoked": 0, "ext:a:restored": 4} {
		if got := s.UserCreated(user); got != want {
			t.Errorf("UserCreated(%s) = %d, want %d", user, got, want)
		}
	}
}
