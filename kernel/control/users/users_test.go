package users_test

import (
	"crypto/x509"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

func TestUsers(t *testing.T) {
	slow.Skip(t)
	b := brokertest.Open(t, t.TempDir())

	password := "pw"
	hash := "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR"
	bad := "?"
	for _, spec := range []users.UserSpec{
		{}, {Name: "u", Password: &password, NoPassword: true}, {Name: "u", PasswordHash: &bad}, {Name: "u", Tags: []string{""}},
	} {
		if err := b.PutUser(brokertest.Soon(t), spec); err == nil {
			t.Errorf("%+v was taken", spec)
		}
	}

	put := func(spec users.UserSpec) *kernel.User {
		t.Helper()
		if err := b.PutUser(brokertest.Soon(t), spec); err != nil {
			t.Fatal(err)
		}
		u, err := b.User(spec.Name)
		if err != nil {
			t.Fatal(err)
		}
		return &u
	}

	may := func(password string) bool {
		_, err := b.Login(t.Context(), auth.Credentials{User: "u", Password: password, Remote: brokertest.Loopback})
		return err == nil
	}

	if u := put(users.UserSpec{Name: "u", Password: &password, Tags: []string{"management"}}); len(u.Scram) != 2 ||
		!may("pw") || may("PW") {
		t.Error("a password")
	}
	if u := put(users.UserSpec{Name: "u"}); len(u.Scram) != 2 || len(u.Tags) != 0 || !may("pw") {
		t.Error("a password that is kept")
	}
	if u := put(users.UserSpec{Name: "u", PasswordHash: &hash}); len(u.Scram) != 0 ||
		may("pw") || !may("test12") || users.PasswordHash(u) != hash {
		t.Error("a hash")
	}
	if u := put(users.UserSpec{Name: "u", NoPassword: true}); u.Password != (kernel.PasswordHash{}) || may("") || may("test12") {
		t.Error("no password")
	}

	if _, err := b.Identify(brokertest.Soon(t), certificateOf("/:u")); err != nil {
		t.Error(err)
	}
	_, err := b.Identify(brokertest.Soon(t), certificateOf("nobody"))
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)
	brokertest.WantCode(t, b.PutPermission(brokertest.Soon(t), kernel.Permission{Tenant: "/", User: "u", Read: "("}),
		kernel.CodeInvalid)
	brokertest.WantCode(t, b.PutPermission(brokertest.Soon(t), kernel.Permission{Tenant: "/", User: "nobody"}),
		kernel.CodeNotFound)
	brokertest.WantCode(t, b.DropPermission(brokertest.Soon(t), "/", "u"), kernel.CodeNotFound)
	brokertest.WantCode(t, b.DropTopicPermission(brokertest.Soon(t), "/", "u", ""), kernel.CodeNotFound)

	if err := b.DropUser(brokertest.Soon(t), "u"); err != nil {
		t.Fatal(err)
	}
	brokertest.WantCode(t, b.DropUser(brokertest.Soon(t), "u"), kernel.CodeNotFound)
}

func certificateOf(user string) auth.Credentials {
	return auth.Credentials{User: user, Chains: [][]*x509.Certificate{{{}}}, Remote: brokertest.Loopback}
}
