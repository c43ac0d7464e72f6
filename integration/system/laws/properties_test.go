package laws

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	goamqp "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// properties are the properties and headers of a message, by their stored names in docs/reference/properties.md.
// An empty value is the same as none.
type properties map[string]string

const (
	contentType     = "content-type"
	contentEncoding = "content-encoding"
	correlationID   = "correlation-id"
	messageID       = "message-id"
	appID           = "app-id"
	replyTo         = "reply-to"
	responseTopic   = "x-reply-to-topic"
	labelHeader     = "label" // stands for any header of an application
)

var allProperties = []string{contentType, contentEncoding, correlationID, messageID, appID, replyTo, responseTopic, labelHeader}

// A content is a message as a client has received it.
type content struct {
	body       string
	properties properties
	over       protocol // empty if the client sees no properties
	partition  int32    // over Kafka
	notText    []string // over Kafka, the headers that are null or not UTF-8
}

// webhook stands for the protocol in which a web service receives messages.
const webhook protocol = "webhook"

// properties returns what the publisher sets. The ID decides the values, and which are left out, so that a message that has
// a property of its neighbour is noticed.
func (m *message) properties() properties {
	hash := sha256.Sum256([]byte(m.id))
	all := properties{}
	for i, name := range allProperties {
		isLeftOut := hash[i]%4 == 0 || hash[len(allProperties)]%8 == 0
		if isLeftOut || !m.canSet(name) {
			continue
		}

		all[name] = fmt.Sprintf("%s-%x", name, hash[:4])
		if name == contentType || name == responseTopic {
			all[name] = "application/" + all[name]
		}
	}
	return all
}

// canSet reports whether the publisher has a field for a property.
func (p publication) canSet(name string) bool {
	switch {
	case p.manner == overHTTP:
		return name == contentType
	case p.protocol == mqtt3:
		return false
	case p.protocol == mqtt5:
		return slices.Contains([]string{contentType, correlationID, responseTopic, labelHeader}, name)
	}
	return name != responseTopic
}

// seenOver returns the properties as a consumer of a protocol gets them. AMQP and MQTT translate each other's reply address.
func (p properties) seenOver(over protocol) properties {
	seen := maps.Clone(p)
	switch over {
	case "", mqtt3:
		return properties{}
	case webhook:
		return properties{contentType: p[contentType]}
	case mqtt5:
		if p[replyTo] != "" {
			seen[responseTopic] = "$reply-to/" + p[replyTo]
		}
	case amqp091, amqp10:
		if p[responseTopic] != "" {
			seen[replyTo] = "amq.mqtt.reply-to." + strings.ReplaceAll(p[responseTopic], "/", ".")
		}
	}
	return seen
}

// checkProperties checks the properties of one delivery.
func checkProperties(a *arrival, got delivery) *violation {
	// The publishers set only text and typed AMQP headers, so any other header is the broker's.
	if len(got.notText) > 0 {
		return broken(accounting, "a header is not text", "over Kafka with the null or binary headers %q, want none", got.notText)
	}

	isBare := !slices.ContainsFunc(allProperties, func(name string) bool { return got.properties[name] != "" })
	if isBare && a.mayBeBare {
		return nil
	}

	sent := a.properties()
	want := sent.seenOver(got.over)

	// A shovel or route into another protocol may store the translated reply address beside the original.
	translated := want
	if a.source != nil {
		translated = properties{replyTo: sent.seenOver(amqp091)[replyTo], responseTopic: sent.seenOver(mqtt5)[responseTopic]}
	}

	for _, name := range allProperties {
		if value := got.properties[name]; value != want[name] && (value == "" || value != translated[name]) {
			return broken(accounting, "a property is changed", "over %s with the %s %q, want %q; it has %v",
				got.over, name, value, want[name], got.properties)
		}
	}
	return nil
}

// toAMQP returns a message with the properties. For its headers, see message.headers.
func (p properties) toAMQP() amqp.Publishing {
	return amqp.Publishing{
		ContentType:     p[contentType],
		ContentEncoding: p[contentEncoding],
		CorrelationId:   p[correlationID],
		MessageId:       p[messageID],
		AppId:           p[appID],
		ReplyTo:         p[replyTo],
	}
}

func contentOfAMQP(got amqp.Delivery) content {
	p := properties{
		contentType:     got.ContentType,
		contentEncoding: got.ContentEncoding,
		correlationID:   got.CorrelationId,
		messageID:       got.MessageId,
		appID:           got.AppId,
		replyTo:         got.ReplyTo,
		responseTopic:   text(got.Headers[responseTopic]),
		labelHeader:     text(got.Headers[labelHeader]),
	}
	return content{body: string(got.Body), properties: p, over: amqp091}
}

// toHTTP returns the properties as RabbitMQ's HTTP API names them, without the headers.
func (p properties) toHTTP() map[string]any {
	fields := map[string]any{}
	for name, value := range p {
		if name != labelHeader {
			fields[strings.ReplaceAll(name, "-", "_")] = value
		}
	}
	return fields
}

func contentOfHTTP(payload string, fields map[string]any) content {
	p := properties{}
	for _, name := range allProperties {
		p[name] = text(fields[strings.ReplaceAll(name, "-", "_")])
	}

	headers, _ := fields["headers"].(map[string]any)
	p[responseTopic] = text(headers[responseTopic])
	p[labelHeader] = text(headers[labelHeader])
	return content{body: payload, properties: p, over: amqp091}
}

// toAMQP10 returns the properties without the headers.
func (p properties) toAMQP10() *goamqp.MessageProperties {
	fields := &goamqp.MessageProperties{}
	for name, value := range p {
		switch name {
		case contentType:
			fields.ContentType = &value
		case contentEncoding:
			fields.ContentEncoding = &value
		case correlationID:
			fields.CorrelationID = value
		case messageID:
			fields.MessageID = value
		case appID:
			fields.GroupID = &value
		case replyTo:
			fields.ReplyTo = new("/queues/" + value)
		}
	}
	return fields
}

func contentOfAMQP10(got *goamqp.Message) content {
	p := properties{
		responseTopic: text(got.Annotations[responseTopic]),
		labelHeader:   text(got.ApplicationProperties[labelHeader]),
	}

	if fields := got.Properties; fields != nil {
		p[contentType] = text(fields.ContentType)
		p[contentEncoding] = text(fields.ContentEncoding)
		p[correlationID] = text(fields.CorrelationID)
		p[messageID] = text(fields.MessageID)
		p[appID] = text(fields.GroupID)
		p[replyTo] = strings.TrimPrefix(text(fields.ReplyTo), "/queues/")
	}
	return content{body: string(got.GetData()), properties: p, over: amqp10}
}

// mqttFields has the properties for which MQTT 5 has a field. The others are user properties.
var mqttFields = map[string]byte{
	contentType:   wire.PropContentType,
	correlationID: wire.PropCorrelationData,
	responseTopic: wire.PropResponseTopic,
}

func (p properties) toMQTT() (section []byte) {
	for _, name := range slices.Sorted(maps.Keys(p)) {
		if id, isField := mqttFields[name]; isField {
			section = wire.AppendText(section, id, p[name])
		} else {
			section = wire.AppendUser(section, name, p[name])
		}
	}
	return section
}

func contentOfMQTT(version byte, got wire.Message) content {
	if version != wire.V5 {
		return content{body: string(got.Payload), over: mqtt3}
	}

	p := properties{}
	for field := &got.Properties; field.Next(); {
		for name, id := range mqttFields {
			if field.ID == id {
				p[name] = string(field.Data)
			}
		}
		if name := string(field.Data); field.ID == wire.PropUser && mqttFields[name] == 0 {
			p[name] += string(field.Val) // so that a repeated one differs
		}
	}
	return content{body: string(got.Payload), properties: p, over: mqtt5}
}

func (p properties) toKafka() (headers []kgo.RecordHeader) {
	for _, name := range slices.Sorted(maps.Keys(p)) {
		headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(p[name])})
	}
	return headers
}

func contentOfKafka(got *kgo.Record) content {
	c := content{body: string(got.Value), properties: properties{}, over: kafka, partition: got.Partition}
	for _, h := range got.Headers {
		c.properties[h.Key] += string(h.Value) // so that a repeated one differs
		if h.Value == nil || !utf8.Valid(h.Value) {
			c.notText = append(c.notText, h.Key)
		}
	}
	return c
}

// text returns the value of an optional field.
func text(field any) string {
	switch field := field.(type) {
	case nil:
		return ""
	case *string:
		if field == nil {
			return ""
		}
		return *field
	}
	return fmt.Sprint(field)
}
