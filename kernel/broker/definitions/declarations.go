package definitions

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// QueueSettings is the part of a definition that is also the body of PUT /api/queues/{vhost}/{name}.
type QueueSettings struct {
	Durable    Bool              `json:"durable"`
	AutoDelete Bool              `json:"auto_delete"`
	Exclusive  Bool              `json:"exclusive"`
	Arguments  fieldtable.Object `json:"arguments"`
}

// Spec converts the settings of a queue. The declaration validates them.
func (b *QueueSettings) Spec(name string) (spec topology.QueueSpec, err error) {
	if b.Exclusive {
		return spec, invalid("exclusive queues cannot be declared over HTTP")
	}
	spec = topology.QueueSpec{Name: name, Durable: bool(b.Durable), AutoDelete: bool(b.AutoDelete)}
	spec.Arguments, err = b.Arguments.Table()
	return spec, err
}

// ExchangeSettings is the part of a definition that is also the body of PUT /api/exchanges/{vhost}/{name}.
type ExchangeSettings struct {
	Type       string            `json:"type"`
	Durable    Bool              `json:"durable"`
	AutoDelete Bool              `json:"auto_delete"`
	Internal   Bool              `json:"internal"`
	Arguments  fieldtable.Object `json:"arguments"`
}

// Exchange converts the settings of an exchange.
func (b *ExchangeSettings) Exchange(name string) (kernel.Exchange, error) {
	args, err := b.Arguments.Arguments()
	if err != nil {
		return kernel.Exchange{}, err
	}
	if b.Type == "" {
		b.Type = string(kernel.Direct)
	}
	return kernel.Exchange{
		Name: name, Type: kernel.ExchangeType(b.Type), Durable: bool(b.Durable), AutoDelete: bool(b.AutoDelete),
		Internal: bool(b.Internal), Arguments: args,
	}, nil
}

// ExchangeName returns the exchange that a name stands for, which may be that of the default exchange.
func ExchangeName(name string) string {
	if name == kernel.DefaultExchangeResource {
		return kernel.ExchangeDefault
	}
	return name
}

// PolicySettings is the part of a definition that is also the body of PUT /api/policies/{vhost}/{name}.
type PolicySettings struct {
	Pattern    *string            `json:"pattern"`
	ApplyTo    string             `json:"apply-to"`
	Definition *fieldtable.Object `json:"definition"`
	Priority   Int                `json:"priority"`
}

// Policy converts and validates a PolicySettings.
func (b *PolicySettings) Policy(vhost string, operator bool, name string) (kernel.Policy, error) {
	p := kernel.Policy{Tenant: vhost, Name: name, Operator: operator, ApplyTo: kernel.PolicyTarget(b.ApplyTo), Priority: int(b.Priority)}
	if err := RequireKeys("pattern", b.Pattern == nil, "definition", b.Definition == nil); err != nil {
		return p, err
	}
	if b.ApplyTo == "" {
		p.ApplyTo = kernel.PolicyAll
	}
	p.Pattern = *b.Pattern
	var err error
	if p.Definition, err = b.Definition.Arguments(); err != nil {
		return p, err
	}
	if err := topology.CheckPolicy(&p); err != nil {
		return p, invalid("Validation failed\n\n" + err.Error() + "\n")
	}
	return p, nil
}
