package objects

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

// destination is where publishRaw sends a message, as a client of the destination's own protocol would.
type destination interface {
	// address identifies the destination among those of a tenant.
	address() []string
	// admit checks the permission before the body is read, and returns the limit on its size.
	admit(conn *broker.Conn, limits request.BodyLimits) (int64, error)
	forQuota() quota.Destination
	// publish publishes m, and calls wait if the publisher reports an outcome.
	publish(p *publish.Publisher, m *rawMessage, wait func() kernel.Result) (routed bool, err error)
}

var errNoDestination = rest.BadRequest("the query needs one of mqtt_topic (with qos, retain and expiry), queue (with key and expiry), " +
	"exchange (with routing_key, key and expiry) or kafka_topic (with key), and no other parameter")

// parseDestination returns the destination that the query names. It refuses an option that the destination does not
// take, because the message would otherwise arrive without that option.
func parseDestination(d *api.Destination) (destination, error) {
	expiry, err := parseExpiry(d.Expiry)
	if err != nil {
		return nil, err
	}

	// Each case lists the parameters that a destination may have. A case matches if all other parameters are absent.
	// The first case matches a query that names no destination, which is an error.
	switch key := request.ValueOf(d.Key); *d {
	case api.Destination{QoS: d.QoS, Retain: d.Retain, RoutingKey: d.RoutingKey, Key: d.Key, Expiry: d.Expiry}:
	case api.Destination{MQTTTopic: d.MQTTTopic, QoS: d.QoS, Retain: d.Retain, Expiry: d.Expiry}:
		return parseMQTTTopic(d, expiry)
	case api.Destination{Queue: d.Queue, Key: d.Key, Expiry: d.Expiry}:
		to := &toExchange{routingKey: *d.Queue, key: key, expiry: expiry, isQueue: true}
		return to, kernel.CheckName(topology.KindQueue, *d.Queue)
	case api.Destination{Exchange: d.Exchange, RoutingKey: d.RoutingKey, Key: d.Key, Expiry: d.Expiry}:
		exchange := definitions.ExchangeName(*d.Exchange)
		return &toExchange{exchange: exchange, routingKey: request.ValueOf(d.RoutingKey), key: key, expiry: expiry}, nil
	case api.Destination{KafkaTopic: d.KafkaTopic, Key: d.Key}:
		return &toKafkaTopic{name: *d.KafkaTopic, key: key}, kernel.CheckName(topology.KindTopic, *d.KafkaTopic)
	}
	return nil, errNoDestination
}

// parseExpiry returns the parameter expiry in milliseconds, or 0 if the message does not expire.
func parseExpiry(given *string) (int64, error) {
	if given == nil {
		return 0, nil
	}
	expiry, err := kernel.ParseDuration(*given)
	if err != nil || expiry < time.Millisecond || expiry.Milliseconds() > queuesettings.MaxTTL {
		return 0, rest.BadRequest("expiry must be a duration with a unit, such as 30s, between a millisecond and ten years")
	}
	return expiry.Milliseconds(), nil
}

// toMQTTTopic is an MQTT topic.
type toMQTTTopic struct {
	name, qos string
	retain    bool
	expiry    int64 // see parseExpiry
	delay     time.Duration
}

func parseMQTTTopic(d *api.Destination, expiry int64) (destination, error) {
	name, qos := *d.MQTTTopic, cmp.Or(request.ValueOf(d.QoS), "1")
	switch {
	case !slices.Contains([]string{"0", "1", "2"}, qos):
		return nil, rest.BadRequest("qos must be 0, 1 or 2")
	case kernel.HasWildcard(name) || kernel.CheckFilter(name) != nil:
		return nil, rest.BadRequest("mqtt_topic must be UTF-8 text without wildcards")
	case kernel.IsShare(name) || kernel.IsSystem(name):
		return nil, kernel.Errorf(kernel.CodeInvalidName, topology.KindTopic, name, "the name is reserved")
	}

	name, delay, err := kernel.CutDelay(name, request.ValueOf(d.Retain))
	return &toMQTTTopic{name, qos, request.ValueOf(d.Retain), expiry, delay}, err
}

func (to *toMQTTTopic) address() []string { return []string{"mqtt", to.name} }

func (to *toMQTTTopic) forQuota() quota.Destination { return quota.ToMQTT(to.name) }

func (to *toMQTTTopic) admit(conn *broker.Conn, limits request.BodyLimits) (int64, error) {
	return limits.MQTT, conn.AllowMQTTPublish(to.name)
}

func (to *toMQTTTopic) publish(p *publish.Publisher, m *rawMessage, wait func() kernel.Result) (bool, error) {
	headers := []kernel.Header{{Key: kernel.HeaderQoS, Value: []byte(to.qos)}}
	if to.retain {
		headers = append(headers, kernel.Header{Key: kernel.HeaderRetain, Value: []byte("1")})
	}
	if to.expiry > 0 {
		headers = append(headers, kernel.Header{
			Key:   kernel.HeaderExpiresAt,
			Value: strconv.AppendInt(nil, kernel.Millis()+to.expiry, 10),
		})
	}

	r := &kernel.Record{
		Key:       []byte(to.name),
		Value:     m.payload,
		Timestamp: kernel.Millis(),
		Headers:   append(headers, m.headers...),
	}
	matched, err := p.Send(to.name, r, publish.Options{Retain: to.retain, ID: m.id, Delay: to.delay}, 0)
	if err != nil {
		return false, err
	}
	res := wait()
	return to.retain || (matched > 0 && !res.Unmatched), res.Err
}

// toExchange is an exchange, or a queue behind the default exchange.
type toExchange struct {
	exchange, routingKey string
	key                  string // of the record; may be empty
	expiry               int64  // see parseExpiry
	isQueue              bool
}

func (to *toExchange) address() []string { return []string{"amqp", to.exchange, to.routingKey} }

func (to *toExchange) request() topology.ExchangePublish {
	return topology.ExchangePublish{Exchange: to.exchange, Key: to.routingKey}
}

func (to *toExchange) forQuota() quota.Destination { return quota.ToExchange(to.request()) }

func (to *toExchange) admit(conn *broker.Conn, limits request.BodyLimits) (int64, error) {
	return limits.AMQP, conn.AllowPublish(conn.Tenant().Table(), new(to.request()))
}

func (to *toExchange) publish(p *publish.Publisher, m *rawMessage, wait func() kernel.Result) (bool, error) {
	const persistent = 2
	properties, headers := request.Fields{"delivery_mode": int64(persistent)}, request.Fields{}
	for _, h := range m.headers {
		switch h.Key {
		case kernel.HeaderContentType:
			properties["content_type"] = string(h.Value)
		case kernel.HeaderContentEncoding:
			properties["content_encoding"] = string(h.Value)
		default:
			headers[h.Key] = string(h.Value)
		}
	}
	if to.expiry > 0 {
		properties["expiration"] = strconv.FormatInt(to.expiry, 10)
	}
	if to.key != "" {
		headers[kernel.HeaderKey] = to.key
	}
	if len(headers) > 0 {
		properties["headers"] = headers
	}

	r, opt, err := amqpmessage.FromJSON(to.exchange, to.routingKey, properties, m.payload, "")
	if err != nil {
		return false, err
	}
	opt.Mandatory, opt.ID = true, m.id

	switch matched, err := p.ToExchange(to.exchange, to.routingKey, r, opt, 0); {
	case err == nil && matched == 0 && to.isQueue:
		return false, kernel.Errorf(kernel.CodeNotFound, topology.KindQueue, to.routingKey, "it does not exist")
	case err != nil || matched == 0:
		return false, err
	}
	res := wait()
	return !res.Unmatched, res.Err
}

// toKafkaTopic is a Kafka topic, or the log of a queue.
type toKafkaTopic struct {
	name, key string
	topic     *kernel.Topic // set by admit
}

func (to *toKafkaTopic) address() []string { return []string{"kafka", to.name} }

func (to *toKafkaTopic) forQuota() quota.Destination { return quota.ToTopic(to.name) }

func (to *toKafkaTopic) admit(conn *broker.Conn, limits request.BodyLimits) (int64, error) {
	if err := conn.Allow(kernel.Write, topology.KindTopic, to.name); err != nil {
		return 0, err
	}

	var ok bool
	to.topic, ok = conn.Topic(to.name)
	if !ok {
		return 0, topology.NoTopic(to.name)
	}
	if config := to.topic.Config; config.Has(kernel.MaxMessageBytes) {
		return max(config.Int(kernel.MaxMessageBytes), 1), nil
	}
	return limits.Kafka, nil
}

func (to *toKafkaTopic) publish(p *publish.Publisher, m *rawMessage, wait func() kernel.Result) (bool, error) {
	r := &kernel.Record{Value: m.payload, Timestamp: kernel.Millis(), Headers: m.headers}
	if to.key != "" {
		r.Key = []byte(to.key)
	}
	if err := p.Produce(to.topic, r, m.id, 0); err != nil {
		return false, err
	}
	return true, wait().Err
}
