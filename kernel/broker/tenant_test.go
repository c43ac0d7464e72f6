package broker

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/kernel/users"
)

func TestTenants(t *testing.T) {
	b := open(t, t.TempDir())
	wantCode(t, b.Topology.PutTenant(soon(t), kernel.Tenant{}), kernel.CodeInvalidName)
	wantCode(t, b.Topology.PutTenant(soon(t), kernel.Tenant{Name: strings.Repeat("n", 256)}), kernel.CodeInvalidName)
	wantCode(t, b.Topology.DropTenant(soon(t), "none"), kernel.CodeNotFound)
	for _, name := range []string{"a", "a", "b"} {
		if err := b.Topology.PutTenant(soon(t), kernel.Tenant{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	if list := b.Topology.Tenants(); len(list) != 3 || list[0].Name != "/" || list[2].Name != "b" {
		t.Errorf("%+v", list)
	}
	if err := b.PutPermission(soon(t), kernel.Permission{Tenant: "a", User: "guest", Configure: ".*", Write: ".*", Read: ".*"}); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	c, err := b.Connect(kernel.Identity{User: "guest", Tenant: "a"}, kernel.ConnectionInfo{Protocol: "test"}, func(err error) { ended <- err })
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		err := <-ended
		c.Close()
		ended <- err
	}()
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	declare(t, c, topology.QueueSpec{Name: "v"})
	publisher(t, c).exchange("", "q", "m")
	if err := c.CommitOffsets(epochOf(t, c), "g", nil); err != nil {
		t.Fatal(err)
	}
	old := c.Tenant()
	if err := b.Topology.DropTenant(soon(t), "a"); err != nil {
		t.Fatal(err)
	}
	wantCode(t, <-ended, kernel.CodeDropped)
	if old.Table().Len() != 0 {
		t.Error("something is left")
	}
	for _, loc := range []kernel.Location{{Group: 1}, {Process: b.Controller.Process()}} {
		if l, _ := b.host.Leader(loc); len(l.Store().Topics()) != 0 {
			t.Errorf("%v stores %d topics, want none", loc, len(l.Store().Topics()))
		}
	}
	_, err = b.Connect(kernel.Identity{User: "guest", Tenant: "a"}, kernel.ConnectionInfo{Protocol: "test"}, nil)
	wantCode(t, err, kernel.CodeNotFound)
	// A stale publisher cannot create objects in the deleted tenant.
	_, err = c.Publisher(nil).ToExchange("", "new", &kernel.Record{}, kernel.PublishOptions{}, 0)
	if err == nil || old.Table().Len() != 0 {
		t.Errorf("a queue in a tenant that is gone: %v", err)
	}
}

func TestUsers(t *testing.T) {
	slow.Skip(t)
	b := open(t, t.TempDir())
	password := "pw"
	hash := "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR"
	bad := "?"
	for _, spec := range []users.UserSpec{
		{}, {Name: "u", Password: &password, NoPassword: true}, {Name: "u", PasswordHash: &bad}, {Name: "u", Tags: []string{""}},
	} {
		if err := b.PutUser(soon(t), spec); err == nil {
			t.Errorf("%+v was taken", spec)
		}
	}
	put := func(spec users.UserSpec) *kernel.User {
		t.Helper()
		if err := b.PutUser(soon(t), spec); err != nil {
			t.Fatal(err)
		}
		u, err := b.User(spec.Name)
		if err != nil {
			t.Fatal(err)
		}
		return &u
	}
	may := func(password string) bool {
		_, err := b.Login(t.Context(), "u", password, loopback)
		return err == nil
	}
	if u := put(users.UserSpec{Name: "u", Password: &password, Tags: []string{"management"}}); len(u.Scram) != 2 || !may("pw") || may("PW") {
		t.Error("a password")
	}
	if u := put(users.UserSpec{Name: "u"}); len(u.Scram) != 2 || len(u.Tags) != 0 || !may("pw") {
		t.Error("a password that is kept")
	}
	if u := put(users.UserSpec{Name: "u", PasswordHash: &hash}); len(u.Scram) != 0 || may("pw") || !may("test12") || users.PasswordHash(u) != hash {
		t.Error("a hash")
	}
	if u := put(users.UserSpec{Name: "u", NoPassword: true}); u.Password != (kernel.PasswordHash{}) || may("") || may("test12") {
		t.Error("no password")
	}
	if _, err := b.Admit(soon(t), "", "/:u", loopback); err != nil {
		t.Error(err)
	}
	_, err := b.Admit(soon(t), "", "nobody", loopback)
	wantCode(t, err, kernel.CodeAccessRefused)
	wantCode(t, b.PutPermission(soon(t), kernel.Permission{Tenant: "/", User: "u", Read: "("}), kernel.CodeInvalid)
	wantCode(t, b.PutPermission(soon(t), kernel.Permission{Tenant: "/", User: "nobody"}), kernel.CodeNotFound)
	wantCode(t, b.DropPermission(soon(t), "/", "u"), kernel.CodeNotFound)
	wantCode(t, b.DropTopicPermission(soon(t), "/", "u", ""), kernel.CodeNotFound)
	if err := b.DropUser(soon(t), "u"); err != nil {
		t.Fatal(err)
	}
	wantCode(t, b.DropUser(soon(t), "u"), kernel.CodeNotFound)
}
