package topicroute

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// maxRouteHops bounds the copies that routes in a cycle can make of one record.
const maxRouteHops = 4

// Header values.
var (
	qosValues  = [...][]byte{[]byte("0"), []byte("1"), []byte("2")}
	headerTrue = []byte("1")
)

// routeTarget publishes for one definition of a route.
type routeTarget struct {
	s         *Service
	route     *kernel.TopicRoute
	client    *topology.Client
	template  *routing.Template
	publisher *publish.Publisher
	confirms  *shovel.Confirms

	// These are reused for each record.
	record  kernel.Record
	address []byte
	delay   time.Duration // of a template that begins with kernel.DelayedPrefix
}

// Send implements shovel.Target.
func (t *routeTarget) Send(ctx context.Context, batch []*shovel.Message) error {
	err := t.confirms.Send(ctx, batch, t.publish)
	if t.route.ToExchange {
		shovel.RefuseTooLarge(t.s.cfg.View, t.client, batch)
	}
	return err
}

// Close implements shovel.Target.
func (t *routeTarget) Close() { t.publisher.Close() }

func (t *routeTarget) publish(m *shovel.Message, token uint64) error {
	address, opt, err := t.convert(m.View)
	switch {
	case err != nil:
		return shovel.Refusal(err)
	case t.route.ToExchange:
		m.Exchange, m.Key = t.route.Exchange, address
		var matched int
		if matched, err = t.publisher.ToExchange(t.route.Exchange, address, &t.record, opt, token); err == nil && matched == 0 {
			err = shovel.ErrUnroutable
		}
	default:
		_, err = t.publisher.Send(address, &t.record, publish.Options{Retain: t.route.Retain, Delay: t.delay}, token)
	}
	return err
}

// classify marks the errors that are the fault of the record, not of the route.
func (t *routeTarget) classify(err error) error {
	switch code := kernel.CodeOf(err); {
	case err == error(shovel.ErrUnmatched):
		return nil
	case code == kernel.CodeTooLarge, code == kernel.CodeInvalidName, publish.IsTooManyLevels(err),
		code == kernel.CodeAccessRefused && t.client.AllowRunningRoute(t.route) == nil, // a topic permission
		errors.Is(err, kernel.ErrQueueFull) && !t.route.ToExchange:
		return shovel.Refusal(err)
	}
	return err
}

// convert sets t.record to the message that the route publishes for v, and returns its
// topic name or routing key. An error means that the record is unusable.
func (t *routeTarget) convert(v *kernel.View) (address string, opt kernel.PublishOptions, err error) {
	r, m := t.route, &t.record
	*m = kernel.Record{Key: v.Key, Value: v.Value, Timestamp: v.Timestamp, Headers: m.Headers[:0]}
	add := func(name string, value []byte) { m.Headers = append(m.Headers, kernel.Header{Key: name, Value: value}) }
	opt.Mandatory = true // so that a key never creates a queue

	own, hops := v.IsBrokerEncoded(), 0
	it := v.Headers()
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		name := string(key)
		switch {
		case !own && strings.HasPrefix(name, kernel.HeaderReserved): // forged by a Kafka producer
			continue
		case !own && (name == kernel.HeaderUserID || kernel.IsDeathHeader(name)):
			name = kernel.HeaderUser + name
		case name == kernel.HeaderExchange, name == kernel.HeaderRoute, name == kernel.HeaderQoS,
			name == kernel.HeaderDeliveryMode, name == kernel.HeaderRetain, name == kernel.HeaderOrigin:
			continue
		case name == kernel.HeaderDeath:
			value = shovel.EndCycle(value)
		case name == kernel.HeaderExpiresAt:
			value = shovel.RestartTTL(v, value)
		case name == kernel.HeaderTable:
			opt.Fields = fieldtable.FieldsOf(binaryheader.Decode(nil, value))
		case name == kernel.HeaderRouted:
			if string(value) == r.Name {
				return "", opt, errors.New("the record has passed this route before")
			}
			hops++
			if hops == maxRouteHops {
				return "", opt, fmt.Errorf("the record has already passed %d routes", maxRouteHops)
			}
		}
		add(name, value)
	}
	if t.address, err = t.template.Expand(t.address[:0], m); err != nil {
		return "", opt, err
	}
	address = string(t.address)
	if !r.ToExchange {
		if address, t.delay, err = kernel.CutDelay(address, r.Retain); err != nil {
			return "", opt, err
		}
		t.address = append(t.address[:0], address...)
	}

	if r.ToExchange {
		add(kernel.HeaderExchange, []byte(r.Exchange))
	} else if _, isAMQP := v.Header(kernel.HeaderExchange); own && isAMQP {
		shovel.KeepResponseTopic(m)
	}
	if !r.ToExchange || r.QoS != 1 {
		add(kernel.HeaderQoS, qosValues[r.QoS])
	}
	if r.Retain {
		add(kernel.HeaderRetain, headerTrue)
	}
	if m.Key == nil || string(m.Key) == string(t.address) {
		m.Key = t.address
	} else {
		add(kernel.HeaderRoute, t.address)
	}
	if !own {
		add(kernel.HeaderFromKafka, headerTrue)
	}
	amqpmessage.KeepUserProperties(m, v)
	add(kernel.HeaderRouted, []byte(r.Name))
	return address, opt, nil
}
