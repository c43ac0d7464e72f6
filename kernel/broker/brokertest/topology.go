package brokertest

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// DeclareQueue declares a queue or fails the test.
func DeclareQueue(t testing.TB, c *broker.Conn, q topology.QueueSpec) topology.QueueInfo {
	t.Helper()
	info, err := c.DeclareQueue(Soon(t), q)
	if err != nil {
		t.Fatalf("declare %q: %v", q.Name, err)
	}
	return info
}

// Bind binds a queue to an exchange or fails the test.
func Bind(t testing.TB, c *broker.Conn, exchange, queue, key string) {
	t.Helper()
	if err := c.Bind(Soon(t), kernel.Binding{Exchange: exchange, Queue: queue, Key: key}); err != nil {
		t.Fatal(err)
	}
}

// PolicyOf returns a policy of the default tenant. args alternates names and values.
func PolicyOf(name, pattern string, to kernel.PolicyTarget, args ...any) kernel.Policy {
	p := kernel.Policy{Tenant: kernel.DefaultTenant, Name: name, Pattern: pattern, ApplyTo: to, Author: kernel.Unrestricted}
	for i := 0; i < len(args); i += 2 {
		value := args[i+1]
		if n, ok := value.(int); ok {
			value = int64(n)
		}
		p.Definition = append(p.Definition, kernel.Argument{Name: args[i].(string), Value: value})
	}
	return p
}

// PutPolicy stores a policy or fails the test.
func PutPolicy(t testing.TB, b *broker.Broker, p kernel.Policy) {
	t.Helper()
	if err := b.Topology.PutPolicy(Soon(t), p); err != nil {
		t.Fatal(err)
	}
}

// DropPolicy deletes a policy of the default tenant or fails the test.
func DropPolicy(t testing.TB, b *broker.Broker, name string) {
	t.Helper()
	if err := b.Topology.DropPolicy(Soon(t), kernel.DefaultTenant, false, name); err != nil {
		t.Fatal(err)
	}
}

// DeclareExchange declares an exchange or fails the test.
func DeclareExchange(t testing.TB, c *broker.Conn, x kernel.Exchange) {
	t.Helper()
	if err := c.DeclareExchange(Soon(t), x); err != nil {
		t.Fatal(err)
	}
}

// BindExchange binds one exchange to another or fails the test.
func BindExchange(t testing.TB, c *broker.Conn, source, destination, key string) {
	t.Helper()
	if err := c.Bind(Soon(t), kernel.Binding{Exchange: source, Queue: destination, Key: key, ToExchange: true}); err != nil {
		t.Fatal(err)
	}
}
