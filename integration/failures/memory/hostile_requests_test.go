package memory

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	amqpwire "github.com/trivium-mq/trivium/protocols/amqp/wire"
	mqttwire "github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

const (
	// burst is how many requests are sent before the attacker waits for the broker.
	burst = 40
	// patience is how long it waits. A request may block by design, as a long poll does.
	patience = 300 * time.Millisecond
	// largeArgument fits an AMQP frame, in bytes.
	largeArgument = 100_000
)

// attack sends one burst of one request.
type attack struct {
	name string
	send func(*attacker)
}

// attacker is a client of the tenant "noisy". It ignores errors, and keeps its connections open.
type attacker struct {
	at     harness.Addresses
	rand   *rand.Rand
	serial int
	held   []net.Conn
}

func (a *attacker) hangUp() {
	for _, c := range a.held {
		_ = c.Close()
	}
	a.held = nil
}

// exchange sends a stream on a new connection, and reads until done returns.
func (a *attacker) exchange(address string, stream []byte, done func(io.Reader)) {
	c, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	a.held = append(a.held, c)
	_ = c.SetDeadline(time.Now().Add(patience))
	go func() { _, _ = c.Write(stream) }()
	done(bufio.NewReader(c))
}

// newName returns a name that has not been used, of up to 200 bytes.
func (a *attacker) newName() string {
	a.serial++
	return fmt.Sprintf("n%d-%s", a.serial, strings.Repeat("x", a.rand.IntN(190)))
}

// fill sets the fields of a request: to the values that known has for "Type.Field" or "Field", and
// otherwise to new names and large values.
func (a *attacker) fill(v reflect.Value, known map[string]any) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			field, f := v.Type().Field(i), v.Field(i)
			value, ok := known[v.Type().Name()+"."+field.Name]
			if !ok {
				value, ok = known[field.Name]
			}
			switch {
			case !field.IsExported() || field.Name == "Version" || field.Name == "UnknownTags":
			case ok && value == nil:
				f.SetZero()
			case ok && reflect.TypeOf(value).ConvertibleTo(f.Type()):
				f.Set(reflect.ValueOf(value).Convert(f.Type()))
			default:
				a.fill(f, known)
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		a.fill(v.Elem(), known)
	case reflect.String:
		v.SetString(a.newName())
	case reflect.Slice:
		switch v.Interface().(type) {
		case []byte:
			v.SetBytes(make([]byte, largeArgument))
		case fieldtable.Table:
			v.Set(reflect.ValueOf(fieldtable.Table{{Name: "note", Value: strings.Repeat("n", largeArgument)}}))
		default:
			v.Set(reflect.MakeSlice(v.Type(), 2, 2))
			for i := range v.Len() {
				a.fill(v.Index(i), known)
			}
		}
	}
}

// amqpAttacks returns one attack for each method that the adapter decodes.
func amqpAttacks() (list []attack) {
	known := map[string]any{
		"Queue":                    "q",
		"Exchange":                 "amq.topic",
		"Source":                   "amq.topic",
		"Destination":              "amq.fanout",
		"Type":                     "topic",
		"Durable":                  true,
		"QueueDeclare.Queue":       "",
		"BasicPublish.Exchange":    "",
		"BasicPublish.RoutingKey":  "q",
		"ExchangeDeclare.Exchange": struct{}{}, // a new name
	}
	for class := range uint32(100) {
		for method := range uint32(200) {
			id := amqpwire.ID(class<<16 | method)
			if amqpwire.New(id) == nil {
				continue
			}
			list = append(list, attack{"AMQP " + id.String(), func(a *attacker) { a.sendAMQP(id, known) }})
		}
	}
	return list
}

func (a *attacker) sendAMQP(id amqpwire.ID, known map[string]any) {
	b := []byte("AMQP\x00\x00\x09\x01")
	b = amqpwire.AppendMethod(b, 0, &amqpwire.ConnectionStartOk{Mechanism: "PLAIN", Response: "\x00noisy\x00pw", Locale: "en_US"})
	b = amqpwire.AppendMethod(b, 0, &amqpwire.ConnectionTuneOk{ChannelMax: 2047, FrameMax: 131072})
	b = amqpwire.AppendMethod(b, 0, &amqpwire.ConnectionOpen{VirtualHost: "noisy"})
	b = amqpwire.AppendMethod(b, 1, &amqpwire.ChannelOpen{})
	b = amqpwire.AppendMethod(b, 1, &amqpwire.QueueDeclare{Queue: "q", Durable: true})
	b = amqpwire.AppendMethod(b, 1, &amqpwire.TxSelect{}) // publishes stay in memory
	for range burst {
		m := amqpwire.New(id)
		a.fill(reflect.ValueOf(m).Elem(), known)
		b = amqpwire.AppendMethod(b, 1, m)
		if id.HasContent() {
			b = amqpwire.AppendContent(b, 1, &amqpwire.Properties{}, make([]byte, largeArgument), 131072)
		}
	}

	b = amqpwire.AppendMethod(b, 2, &amqpwire.ChannelOpen{})
	a.exchange(a.at.AMQP, b, func(r io.Reader) {
		for frames := amqpwire.NewFrameReader(r, 131072); ; {
			frame, err := frames.Next()
			got, _ := amqpwire.MethodID(frame.Payload)
			if err != nil || frame.Channel == 2 || got == amqpwire.IDConnectionClose {
				return
			}
		}
	})
}

// kafkaAttacks returns one attack for each request that the broker advertises.
func kafkaAttacks(t *testing.T, at harness.Addresses) (list []attack) {
	versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), at.DialKafka(t))
	harness.Must(t, err)
	known := map[string]any{
		"Topic":                                "t",
		"CreateTopicsRequestTopic.Topic":       struct{}{},
		"NumPartitions":                        200,
		"ReplicationFactor":                    -1,
		"ReplicaAssignment":                    nil,
		"CreateTopicsRequestTopic.Configs":     nil,
		"TimeoutMillis":                        10_000,
		"TransactionTimeoutMillis":             600_000,
		"ProtocolType":                         "consumer",
		"SessionTimeoutMillis":                 1_800_000,
		"RebalanceTimeoutMillis":               1_800_000,
		"JoinGroupRequest.MemberID":            "",
		"Acks":                                 -1,
		"ServerAssignor":                       nil,
		"SubscribedTopicRegex":                 nil,
		"ConsumerGroupHeartbeatRequest.Topics": []kmsg.ConsumerGroupHeartbeatRequestTopic{},
		"OffsetCommitRequest.MemberID":         "",
		"OffsetCommitRequest.InstanceID":       nil,
		"Generation":                           -1,
		"MaxBytes":                             1 << 30,
	}

	for _, api := range versions.ApiKeys {
		list = append(list, attack{"Kafka " + kmsg.NameForKey(api.ApiKey), func(a *attacker) {
			a.sendKafka(api.ApiKey, api.MinVersion+int16(a.rand.IntN(int(api.MaxVersion-api.MinVersion)+1)), known)
		}})
	}
	return list
}

func (a *attacker) sendKafka(key, version int16, known map[string]any) {
	requests := []kmsg.Request{
		&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"},
		&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00noisy:noisy\x00pw")},
		&kmsg.MetadataRequest{Version: 1, Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}}},
	}

	for range burst {
		req := kmsg.RequestForKey(key)
		a.fill(reflect.ValueOf(req).Elem(), known)
		req.SetVersion(min(version, req.MaxVersion()))
		requests = append(requests, req)
	}

	var b []byte
	for i, req := range requests {
		b = append(b, kmsg.NewRequestFormatter(kmsg.FormatterClientID("noisy")).AppendRequest(nil, req, int32(i))...)
	}
	a.exchange(a.at.Kafka, b, func(r io.Reader) {
		for range requests {
			var size uint32
			if err := binary.Read(r, binary.BigEndian, &size); err != nil {
				return
			}
			_, _ = io.CopyN(io.Discard, r, int64(size))
		}
	})
}

// mqttAttacks returns one attack for each of the 15 packet types.
func mqttAttacks() (list []attack) {
	for packet := byte(mqttwire.Connect); packet <= mqttwire.Auth; packet++ {
		list = append(list, attack{fmt.Sprint("MQTT packet type ", packet), func(a *attacker) { a.sendMQTT(packet) }})
	}
	return list
}

func (a *attacker) sendMQTT(packet byte) {
	connect := wiretest.ConnectRequest{
		Version:        mqttwire.V5,
		ClientID:       a.newName(),
		HasUser:        true,
		User:           "noisy:noisy",
		HasPassword:    true,
		Password:       []byte("pw"),
		SessionExpiry:  uint32(a.rand.IntN(2)) * 3600,
		ReceiveMaximum: 100,
		Will: &mqttwire.Will{
			Topic:   "will",
			Payload: make([]byte, 60_000),
		},
	}

	b := connect.Append(nil)
	for id := uint16(1); id <= burst; id++ {
		switch packet {
		case mqttwire.Subscribe:
			subscribe := wiretest.SubscribeRequest{ID: id}
			for range 5 {
				subscribe.Filters = append(subscribe.Filters, mqttwire.Filter{
					Name: a.newName() + strings.Repeat("/level", 150),
					QoS:  1,
				})
			}
			b = subscribe.Append(b, mqttwire.V5)
		case mqttwire.Publish: // retained, with QoS 2 and no PUBREL
			topic := a.newName() + "/a"
			body := append(binary.BigEndian.AppendUint16(nil, uint16(len(topic))), topic...)
			body = append(binary.BigEndian.AppendUint16(body, id), make([]byte, largeArgument)...)
			b = append(mqttwire.AppendVarint(append(b, packet<<4|5), len(body)), body...)
		default:
			b = mqttwire.AppendAck(b, packet, mqttwire.V5, id, 0)
		}
	}
	a.exchange(a.at.MQTT, b, func(r io.Reader) { _, _ = io.Copy(io.Discard, r) })
}

// httpAttacks returns one attack for each route that a tenant's policymaker may use.
func httpAttacks() (list []attack) {
	for _, op := range api.Declarations() {
		if op.Role != api.RoleManagement && op.Role != api.RolePolicymaker {
			continue
		}
		for _, route := range op.Paths() {
			list = append(list, attack{"HTTP " + op.Method() + " " + route, func(a *attacker) { a.sendHTTP(op, route) }})
		}
	}
	return list
}

var routeVariable = regexp.MustCompile(`\{[^}]*\}`)

func (a *attacker) sendHTTP(op *api.Declaration, route string) {
	note := strings.Repeat("n", 15_000)
	body := fmt.Sprintf(`{"type":"topic","durable":true,"routing_key":"q","pattern":"x","properties":{},"payload_encoding":"string",`+
		`"payload":%[1]q,"arguments":{"note":%[1]q},"definition":{"note":%[1]q},`+
		`"value":{"src-uri":"amqp:///noisy","src-queue":"q","dest-uri":"amqp:///noisy","dest-queue":"r","note":%[1]q}}`, note)
	if !op.Lenient && !op.HandlerReadsBody {
		body = "{}" // the operation would refuse the unknown fields
	}

	for range 4 {
		path := routeVariable.ReplaceAllStringFunc(route, func(variable string) string {
			if variable == "{vhost}" {
				return "noisy"
			}
			return a.newName()
		})
		_, _ = a.at.API().As("noisy", "pw").Send(op.Method(), path, body)
	}
}
