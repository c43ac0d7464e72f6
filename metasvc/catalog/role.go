package catalog

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/metasvc/catalogpb"
)

// PutRole creates or replaces a role.
type PutRole struct{ Role kernel.Role }

// DropRole removes a role and takes it from all users. A missing role is not an error.
type DropRole struct{ Name string }

func (op PutRole) apply(s *State, res *Result) error {
	s.roles = s.roles.Put(op.Role.Name, &op.Role)
	return res.changed(op)
}

func (op DropRole) apply(s *State, res *Result) error {
	each(s.users, "", func(old *kernel.User) {
		if slices.Contains(old.Roles, op.Name) {
			u := *old
			u.Roles = slices.DeleteFunc(slices.Clone(u.Roles), func(name string) bool { return name == op.Name })
			_ = PutUser{u}.apply(s, res)
		}
	})
	return remove(&s.roles, op.Name, op, res)
}

// Role returns a role by name.
func (s *State) Role(name string) (*kernel.Role, bool) { return s.roles.Get(name) }

// Roles calls fn for every role, by name.
func (s *State) Roles(fn func(*kernel.Role)) { s.roles.Each(fn) }

func encodeRole(v *kernel.Role) *pb.Role {
	return &pb.Role{
		Name:        []byte(v.Name),
		Description: []byte(v.Description),
		Tags:        convert(v.Tags, toBytes),
		Rules:       kernelpb.NewRules(v.Rules),
	}
}

func decodeRole(m *pb.Role) kernel.Role {
	return kernel.Role{
		Name:        string(m.Name),
		Description: string(m.Description),
		Tags:        convert(m.Tags, toString),
		Rules:       kernelpb.KernelRules(m.Rules),
	}
}
