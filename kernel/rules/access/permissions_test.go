package access

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func (r *Rights) may(act kernel.Action, queue string) bool {
	return r.queue(act.Operation(), queue).Allowed
}

// mayKey and mayName give the answer of the topic permissions alone.
func (r *Rights) mayKey(act kernel.Action, exchange, key string) bool {
	return r.keyByPattern(act, exchange, key).Allowed
}

func (r *Rights) mayName(act kernel.Action, name string) bool {
	return r.nameByPattern(act, name).Allowed
}

// source is a Source backed by maps.
type source struct {
	roles          map[string]*kernel.Role
	revocations    map[string]*kernel.Revocation
	users, tenants map[string]bool
	permissions    map[[2]string]*kernel.Permission
	topics         map[[3]string]*kernel.TopicPermission
}

func (s *source) Tenant(name string) (*kernel.Tenant, bool) {
	return &kernel.Tenant{Name: name}, s.tenants[name]
}

func (s *source) User(name string) (*kernel.User, bool) {
	return &kernel.User{Name: name}, s.users[name]
}

func (s *source) Permission(tenant, user string) (*kernel.Permission, bool) {
	p, ok := s.permissions[[2]string{tenant, user}]
	return p, ok
}

func (s *source) RuleSet(string, string) (*kernel.RuleSet, bool) { return nil, false }

func (s *source) TopicPermission(tenant, user, exchange string) (*kernel.TopicPermission, bool) {
	p, ok := s.topics[[3]string{tenant, user, exchange}]
	return p, ok
}

func (s *source) TopicPermissionsOf(tenant, user string, fn func(*kernel.TopicPermission)) {
	for key, p := range s.topics {
		if key[0] == tenant && key[1] == user {
			fn(p)
		}
	}
}

func (s *source) Role(name string) (*kernel.Role, bool) {
	r, ok := s.roles[name]
	return r, ok
}

func (s *source) Revocation(user string) (*kernel.Revocation, bool) {
	r, ok := s.revocations[user]
	return r, ok
}

func TestDirectory(t *testing.T) {
	src := &source{
		users:   map[string]bool{"u": true, "none": true},
		tenants: map[string]bool{"/": true, "b": true},
		permissions: map[[2]string]*kernel.Permission{
			{"/", "u"}:    {Configure: "^u-", Write: "", Read: ".*"},
			{"/", "gone"}: {Read: ".*"},
			{"gone", "u"}: {Read: ".*"},
			{"b", "u"}:    {Configure: "((", Write: "amq\\.default", Read: "^(a|b)$"},
		},
	}

	d := NewDirectory(src, nil)
	for _, tc := range []struct {
		user, tenant string
		act          kernel.Action
		name         string
		want         bool
	}{
		{"u", "/", kernel.Configure, "u-1", true},
		{"u", "/", kernel.Configure, "xu-1", false},
		{"u", "/", kernel.Write, "q", false}, // '' is '^$'
		{"u", "/", kernel.Write, "", true},
		{"u", "/", kernel.Read, "q", true},
		{"u", "/", kernel.Read, "q\nr", true},
		{"u", "b", kernel.Configure, "((", false}, // an invalid pattern allows nothing
		{"u", "b", kernel.Write, "x-amq.default-y", true},
		{"u", "b", kernel.Read, "a", true},
		{"u", "b", kernel.Read, "ab", false},
		{"gone", "/", kernel.Read, "q", false},
		{"u", "gone", kernel.Read, "q", false},
		{"none", "/", kernel.Read, "q", false},
	} {
		if got := d.Rights(tc.user, tc.tenant, "").may(tc.act, tc.name); got != tc.want {
			t.Errorf("%s may %s %q in %s: %v", tc.user, tc.act, tc.name, tc.tenant, got)
		}
	}

	if d.Rights("none", "/", "") != nil || d.Rights("u", "/", "") == nil {
		t.Error("access to a tenant is a permission in it")
	}
}

func TestTopicPermissions(t *testing.T) {
	src := &source{
		users:       map[string]bool{"u.1": true},
		tenants:     map[string]bool{"/": true},
		permissions: map[[2]string]*kernel.Permission{{"/", "u.1"}: {}},
		topics: map[[3]string]*kernel.TopicPermission{
			{"/", "u.1", "amq.topic"}: {Write: "^{username}\\.{client_id}\\.", Read: ""},
			{"/", "u.1", "x"}:         {Write: "^a{2}$", Read: "^{vhost}"},
		},
	}

	d := NewDirectory(src, nil)
	for _, tc := range []struct {
		client   string
		act      kernel.Action
		exchange string
		key      string
		want     bool
	}{
		{"c", kernel.Write, "amq.topic", "u.1.c.t", true},
		{"c", kernel.Write, "amq.topic", "ux1.c.t", false}, // the user name is matched literally
		{".*", kernel.Write, "amq.topic", "u.1.c.t", false},
		{".*", kernel.Write, "amq.topic", "u.1..*.t", true},
		{"", kernel.Write, "amq.topic", "u.1.c.t", false},
		{"c", kernel.Read, "amq.topic", "u.1.c.t", false},
		{"c", kernel.Write, "x", "aa", true},
		{"c", kernel.Read, "x", "/b", true},
		{"c", kernel.Read, "x", "b/", false},
		{"c", kernel.Write, "other", "anything", true}, // no row, no restriction
	} {
		if got := d.Rights("u.1", "/", tc.client).mayKey(tc.act, tc.exchange, tc.key); got != tc.want {
			t.Errorf("client %q, %s of %q at %s: %v", tc.client, tc.act, tc.key, tc.exchange, got)
		}
	}

	if d.Rights("nobody", "/", "").mayKey(kernel.Read, "other", "k") {
		t.Error("no rights, but a key")
	}
}

func TestTopicPermissionsMatchWholeLevels(t *testing.T) {
	rights := func(rule, who string) *Rights {
		return NewDirectory(&source{
			users:       map[string]bool{who: true},
			tenants:     map[string]bool{"/": true},
			permissions: map[[2]string]*kernel.Permission{{"/", who}: {}},
			topics:      map[[3]string]*kernel.TopicPermission{{"/", who, "amq.topic"}: {Write: rule, Read: rule}},
		}, nil).Rights(who, "/", who)
	}

	const byUser, byClient = `^dev\.{username}\.`, `^dev\.{client_id}(\.|$)|^all\.`
	for _, tc := range []struct {
		rule, who, name string
		read, write     bool
	}{
		{byUser, "d1", "dev/d1/fw.bin", true, true},
		{byUser, "d1", "dev/d1.x/cmd", false, false},
		{byUser, "d1", "dev.d1/cmd", false, false},
		{byUser, "d1.x", "dev/d1.x/cmd", true, true},
		{byUser, "d1.x", "dev/d1/x/cmd", false, false},
		{byClient, "*", "dev/+/cmd", false, false},
		{byClient, "*", "dev/*/cmd", true, true},
		{byClient, "+", "dev/+/cmd", false, false},
		{byClient, "#", "dev/#", false, false},
		{byClient, "#", "all/news", true, true},
		{byClient, "d1.#", "dev/d1/#", false, false},
		{byClient, "d1/x", "dev/d1/x/cmd", false, false},
		{byClient, "d1/x", "dev/d1.x/cmd", false, false},
		{`^dev\.d1\.`, "u", "dev/d1.x/cmd", false, false},
		{`^spBv1[./]0\.`, "u", "spBv1.0/plant", true, true},
		{`^dev\.[^.]+$`, "u", "dev/d1.cmd", true, false},
	} {
		r := rights(tc.rule, tc.who)
		if read, write := r.mayName(kernel.Read, tc.name), r.mayName(kernel.Write, tc.name); read != tc.read ||
			write != tc.write {
			t.Errorf("rule %s, %q on %q: read %v, write %v, want %v, %v",
				tc.rule, tc.who, tc.name, read, write, tc.read, tc.write)
		}
	}

	for _, user := range []string{"*", "#", "d1.#"} {
		if key := "dev." + user + ".cmd"; rights(byUser, user).mayKey(kernel.Read, "amq.topic", key) {
			t.Errorf("user %q may bind with %q, want a refusal", user, key)
		}
	}
}

func TestCheckPattern(t *testing.T) {
	for _, good := range []string{"", ".*", "^{client_id}$", "a{2}", strings.Repeat("x", 4096)} {
		if err := CheckPattern(good); err != nil {
			t.Errorf("%q: %v", good, err)
		}
	}
	for _, bad := range []string{"(", "(?=a", "*", strings.Repeat("x", 4097)} {
		if err := CheckPattern(bad); kernel.CodeOf(err) != kernel.CodeInvalid {
			t.Errorf("%q: %v", bad, err)
		}
	}
}
