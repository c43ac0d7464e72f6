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
	Exclusive  Bool              `json:"exclusive,omitempty"`
	Arguments  fieldtable.Object `json:"arguments"`
}

// Spec converts the settings of a queue. The declaration validates them.
func (s *QueueSettings) Spec(name string) (spec topology.QueueSpec, err error) {
	if s.Exclusive {
		return spec, invalid("exclusive queues cannot be declared over HTTP")
	}
	spec = topology.QueueSpec{Name: name, Durable: bool(s.Durable), AutoDelete: bool(s.AutoDelete)}
	spec.Arguments, err = s.Arguments.Table()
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
func (s *ExchangeSettings) Exchange(name string) (kernel.Exchange, error) {
	args, err := s.Arguments.Arguments()
	if err != nil {
		return kernel.Exchange{}, err
	}
	if s.Type == "" {
		s.Type = string(kernel.Direct)
	}
	return kernel.Exchange{
		Name:       name,
		Type:       kernel.ExchangeType(s.Type),
		Durable:    bool(s.Durable),
		AutoDelete: bool(s.AutoDelete),
		Internal:   bool(s.Internal),
		Arguments:  args,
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

// Policy converts and validates a PolicySettings. The result has no author, so the caller must set one.
func (s *PolicySettings) Policy(vhost string, operator bool, name string) (kernel.Policy, error) {
	p := kernel.Policy{
		Tenant:   vhost,
		Name:     name,
		Operator: operator,
		ApplyTo:  kernel.PolicyTarget(s.ApplyTo),
		Priority: int(s.Priority),
	}
	if err := RequireKeys("pattern", s.Pattern == nil, "definition", s.Definition == nil); err != nil {
		return p, err
	}

	if s.ApplyTo == "" {
		p.ApplyTo = kernel.PolicyAll
	}
	p.Pattern = *s.Pattern
	var err error
	if p.Definition, err = s.Definition.Arguments(); err != nil {
		return p, err
	}
	if err := topology.CheckPolicy(&p); err != nil {
		return p, invalid("Validation failed\n\n" + err.Error() + "\n")
	}
	return p, nil
}
