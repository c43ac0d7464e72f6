package definitions

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// This file has what differs between RabbitMQ's exports and a file that a person writes. The exports of rabbitmqctl
// have these traits, and so do those of the HTTP API since RabbitMQ 4.2.9 and 4.3.3.

// rabbitMQLogExchange is in each such export since RabbitMQ 4.2.4. RabbitMQ declares it at every start, and its own
// import skips it.
const rabbitMQLogExchange = "amq.rabbitmq.log"

// isRabbitMQExport reports whether the file says that RabbitMQ has written it. Trivium's exports have RabbitMQ's
// version fields too.
func (f *File) isRabbitMQExport() bool {
	hasVersion := f.sections["rabbit_version"] != nil || f.sections["rabbitmq_version"] != nil
	return hasVersion && string(f.sections["product_name"]) != `"Trivium"`
}

// noteMissingQueue returns the problem with a binding whose queue will not exist. RabbitMQ exports the bindings of
// exclusive queues without the queues, so such a binding of its export is only a warning.
func (p *Plan) noteMissingQueue(v *bindingEntry) error {
	if !p.fromRabbitMQ || p.listedQueues[objectKey{v.VHost, v.Destination}] {
		return fmt.Errorf("no queue '%s' in vhost '%s'", v.Destination, v.VHost)
	}
	p.warnings = appendBounded(p.warnings, v.skipWarning())
	return nil
}

// skipBindingsWithoutQueue is noteMissingQueue for a comparison. It takes such bindings out of the file, so that they
// are no differences either.
func (c *Changes) skipBindingsWithoutQueue() {
	c.file.objects = slices.DeleteFunc(c.file.objects, func(o *object) bool {
		v, isBinding := o.value.(*bindingEntry)
		if !isBinding || v.Type != "queue" || c.willHaveDestination(v.VHost, v.Destination) {
			return false
		}
		c.file.report(false, v.skipWarning())
		delete(c.file.byID, o.objectID)
		return true
	})
}

// willHaveDestination reports whether the file or the cluster has a queue or topic, other than an exclusive queue.
func (c *Changes) willHaveDestination(vhost, name string) bool {
	queue, topic := objectID{queueKind, vhost, name}, objectID{topicKind, vhost, name}
	return cmp.Or(c.file.byID[queue], c.file.byID[topic], c.cluster.byID[queue], c.cluster.byID[topic]) != nil
}

func (v *bindingEntry) skipWarning() api.ImportProblem {
	id := objectID{bindingKind, v.VHost, v.Source + " -> " + v.Destination}
	return id.problem("it is skipped, because the file lacks its queue; RabbitMQ exports no exclusive queue")
}

// errNoExchange returns the problem with a binding whose source or destination exchange is missing. Unlike the binding
// of an exclusive queue, such a binding is not skipped, because messages would lose their route. Nor can the exchange
// be declared, because the bindings do not tell its type.
func (p *Plan) errNoExchange(vhost, name string) error {
	if !p.fromRabbitMQ || strings.HasPrefix(name, "amq.") {
		return fmt.Errorf("no exchange '%s' in vhost '%s'", name, vhost)
	}
	return fmt.Errorf("no exchange '%s' in vhost '%s'; RabbitMQ's export may omit an internal exchange, "+
		"so add it to the file with its type, which `rabbitmqctl list_exchanges` shows, or use `trivium migrate rabbitmq`", name, vhost)
}

// objectOfPairs converts an Erlang property list, such as [["max-length", 5]], to a JSON object. It returns any other
// text unchanged.
func objectOfPairs(text json.RawMessage) json.RawMessage {
	var pairs [][]json.RawMessage
	if json.Unmarshal(text, &pairs) != nil || len(pairs) == 0 {
		return text
	}

	object := map[string]json.RawMessage{}
	for _, pair := range pairs {
		var name string
		if len(pair) != 2 || json.Unmarshal(pair[0], &name) != nil {
			return text
		}
		object[name] = pair[1]
	}
	converted, _ := json.Marshal(object) // it was decoded from JSON
	return converted
}

// convertPairs applies objectOfPairs to the members of a parameter's value. RabbitMQ 3 exports the definition of an
// operator policy and the nested settings of a shovel as property lists.
func (v *parameterEntry) convertPairs() {
	var members map[string]json.RawMessage
	if json.Unmarshal(v.Value, &members) != nil {
		return // the plan reports it
	}

	changed := false
	for name, member := range members {
		members[name] = objectOfPairs(member)
		changed = changed || !bytes.Equal(members[name], member)
	}
	if changed {
		v.Value, _ = json.Marshal(members) // it was decoded from JSON
	}
}
