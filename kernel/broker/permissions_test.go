package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// TestPermissionChangeInvalidatesRoutes checks that a publisher drops its cached routes
// when permissions change.
func TestPermissionChangeInvalidatesRoutes(t *testing.T) {
	b := open(t, t.TempDir())
	declare(t, connect(t, b), topology.QueueSpec{Name: "q", Durable: true})
	c := userOf(t, b, "u", "", ".*", "")
	p := c.Publisher(nil)
	defer p.Close()
	send := func() error {
		_, err := p.ToExchange("", "q", &kernel.Record{Value: []byte("m")}, kernel.PublishOptions{}, 0)
		return err
	}
	for range 3 {
		if err := send(); err != nil {
			t.Fatal(err)
		}
		grant(t, b, "u", "", "", "")
		wantCode(t, send(), kernel.CodeAccessRefused)
		wantCode(t, send(), kernel.CodeAccessRefused) // from the route cache
		grant(t, b, "u", "", ".*", "")
	}
	if err := b.DropUser(soon(t), "u"); err != nil {
		t.Fatal(err)
	}
	wantCode(t, send(), kernel.CodeAccessRefused)
}

// TestCachedRouteSkipsPermissionCheck checks that a publish on a cached route does not
// repeat the permission check, which would allocate.
func TestCachedRouteSkipsPermissionCheck(t *testing.T) {
	b := open(t, t.TempDir())
	c := userOf(t, b, "u", "", "^amq\\.(direct|default)$", "")
	p := c.Publisher(nil)
	defer p.Close()
	r := &kernel.Record{}
	if n := testing.AllocsPerRun(100, func() {
		_, err := p.ToExchange("amq.direct", "k", r, kernel.PublishOptions{}, 0)
		must(t, err)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// TestDeadLetterPermissions checks that declaring a dead-letter exchange needs the
// permissions to dead-letter by hand.
func TestDeadLetterPermissions(t *testing.T) {
	b := open(t, t.TempDir())
	args := []kernel.Argument{{Name: "x-dead-letter-exchange", Value: "dlx"}}
	for _, tc := range []struct {
		user, write, read string
		refused           bool
	}{{"noread", "^dlx$", "", true}, {"nowrite", "", "^q$", true}, {"all", "^dlx$", "^q$", false}} {
		c := userOf(t, b, tc.user, ".*", tc.write, tc.read)
		_, err := c.DeclareQueue(soon(t), topology.QueueSpec{Name: "q", Arguments: args})
		if (err != nil) != tc.refused {
			t.Errorf("%s: %v", tc.user, err)
		}
	}
}

// TestDeclareErrorOrder checks that mismatched queue properties are reported before
// argument errors, in RabbitMQ's words.
func TestDeclareErrorOrder(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "q", Type: kernel.Quorum, Durable: true, Arguments: []kernel.Argument{{Name: "x-max-length", Value: int64(5)}}})
	u := userOf(t, b, "u", "mine", "", "")
	for _, tc := range []struct {
		c    *Conn
		q    topology.QueueSpec
		want string
	}{
		{c, topology.QueueSpec{Name: "new"}, ""},
		{c, topology.QueueSpec{}, ""},
		{c, topology.QueueSpec{Name: "q", Type: kernel.Quorum}, "inequivalent arg 'durable' for queue 'q' in vhost '/': received 'false' but current is 'true'"},
		{c, topology.QueueSpec{Name: "q", Type: kernel.Quorum, Durable: true, Arguments: []kernel.Argument{{Name: "x-max-length"}}},
			"inequivalent arg 'x-max-length' for queue 'q' in vhost '/': received none but current is the value '5' of type 'signedint'"},
		{u, topology.QueueSpec{Name: "new"}, "access to queue 'new' in vhost '/' refused for user 'u'"},
		{u, topology.QueueSpec{Name: "q"}, "access to queue 'q' in vhost '/' refused for user 'u'"},
	} {
		got := ""
		if err, ok := tc.c.SameQueue(tc.q).(*kernel.Error); ok && err != nil {
			got = err.Detail
		}
		if got != tc.want {
			t.Errorf("%+v: %q, want %q", tc.q, got, tc.want)
		}
	}
	err := u.Allow(kernel.Write, topology.KindExchange, kernel.ExchangeDefault)
	if e, ok := err.(*kernel.Error); !ok || e.Detail != "access to exchange 'amq.default' in vhost '/' refused for user 'u'" {
		t.Error(err)
	}
}

// TestAlternateExchangePermissions checks that declaring an alternate exchange needs the
// permissions to forward by hand.
func TestAlternateExchangePermissions(t *testing.T) {
	b := open(t, t.TempDir())
	x := func(name, alternate string) kernel.Exchange {
		return kernel.Exchange{Name: name, Type: kernel.Direct, Durable: true, Arguments: []kernel.Argument{{Name: kernel.ArgAlternate, Value: alternate}}}
	}
	c := userOf(t, b, "u", "^(a|b)$", "^to$", "^a$")
	for _, tc := range []struct {
		name, alternate string
		refused         bool
	}{{"a", "to", false}, {"b", "to", true}, {"a", "to", false}} {
		if err := c.DeclareExchange(soon(t), x(tc.name, tc.alternate)); (kernel.CodeOf(err) == kernel.CodeAccessRefused && err != nil) != tc.refused {
			t.Errorf("%s: %v", tc.name, err)
		}
	}
	wantCode(t, c.DeclareExchange(soon(t), x("b", "elsewhere")), kernel.CodeAccessRefused)
}

// TestBindToExchange checks that binding needs write permission on the destination
// exchange.
func TestBindToExchange(t *testing.T) {
	b := open(t, t.TempDir())
	admin := connect(t, b)
	for _, name := range []string{"from", "to"} {
		if err := admin.DeclareExchange(soon(t), kernel.Exchange{Name: name, Type: kernel.Topics}); err != nil {
			t.Fatal(err)
		}
	}
	bd := kernel.Binding{Exchange: "from", Queue: "to", Key: "k.a", ToExchange: true}
	for _, tc := range []struct {
		user, write, read, keys string
		refused                 bool
	}{{"all", "^to$", "^from$", "", false}, {"noread", "^to$", "", "", true}, {"nowrite", "^from$", "^from$", "", true},
		{"nokey", ".*", ".*", "^z", true}, {"key", ".*", ".*", "^k", false}} {
		c := userOf(t, b, tc.user, "", tc.write, tc.read)
		if tc.keys != "" {
			p := kernel.TopicPermission{Tenant: "/", User: tc.user, Exchange: "from", Read: tc.keys}
			if err := b.PutTopicPermission(soon(t), p); err != nil {
				t.Fatal(err)
			}
		}
		for _, act := range []func() error{func() error { return c.Bind(soon(t), bd) }, func() error { return c.Unbind(soon(t), bd) }} {
			if err := act(); (err != nil) != tc.refused || err != nil && kernel.CodeOf(err) != kernel.CodeAccessRefused {
				t.Errorf("%s: %v", tc.user, err)
			}
		}
	}
}
