// Package openapi checks docs/reference/openapi.yaml against real responses. protocols/admin/api/openapi writes that file.
package openapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/getkin/kin-openapi/openapi3"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func load(t *testing.T) *openapi3.T {
	t.Helper()
	doc, err := openapi3.NewLoader().LoadFromFile("../../../docs/reference/openapi.yaml")
	harness.Must(t, err)
	return doc
}

func TestOpenAPIIsValid(t *testing.T) { harness.Must(t, load(t).Validate(t.Context())) }

// checker sends requests, and checks them and their responses against the description.
type checker struct {
	t         *testing.T
	doc       *openapi3.T
	api       harness.API
	arguments map[string]string // of path parameters, by name or by "RESOURCE/name"; the others are "sample"
}

func newChecker(t *testing.T, api harness.API) *checker {
	c := &checker{t: t, doc: load(t), api: api}
	c.arguments = map[string]string{
		"vhost":             "/",
		"node":              "1",
		"nodes/node":        "trivium@1",
		"protocol":          "amqp",
		"within":            "1",
		"unit":              "days",
		"component":         "federation",
		"kafka-groups/name": "readers",
		"identities/user":   "ext:devices:sample",
	}

	for _, schema := range c.doc.Components.Schemas {
		refuseUnknownFields(schema.Value)
	}
	return c
}

// refuseUnknownFields changes a schema, which for clients allows the fields of later releases.
func refuseUnknownFields(s *openapi3.Schema) {
	if len(s.Properties) > 0 && s.AdditionalProperties.Has == nil {
		s.AdditionalProperties.Has = new(false)
	}
	for _, property := range s.Properties {
		if property.Ref == "" {
			refuseUnknownFields(property.Value)
		}
	}
	if s.Items != nil && s.Items.Ref == "" {
		refuseUnknownFields(s.Items.Value)
	}
}

var parameter = regexp.MustCompile(`{(\w+)}`)

// call sends a request to a path of the description below /api, and returns the decoded response.
func (c *checker) call(method, template, body string) (response any) {
	c.t.Helper()
	template, query, _ := strings.Cut(template, "?")
	what := method + " " + template
	operation := c.doc.Paths.Value("/api/" + template).GetOperation(method)
	if body != "" {
		c.validate(what+": request", operation.RequestBody.Value.Content, body)
	}

	resource, _, _ := strings.Cut(template, "/")
	path := strings.Replace(template, "/e/{destination}", "/e/second", 1)
	path = parameter.ReplaceAllStringFunc(path, func(name string) string {
		name = strings.Trim(name, "{}")
		return url.PathEscape(cmp.Or(c.arguments[resource+"/"+name], c.arguments[name], "sample"))
	})
	status, text := c.api.Call(c.t, method, path+"?"+query, body)

	described := operation.Responses.Status(status)
	if operation.Summary == "Not supported" && status >= http.StatusBadRequest {
		described = operation.Responses.Default()
	}
	if described == nil {
		c.t.Errorf("%s: got status %d (%.200s), want one of %v",
			what, status, text, slices.Sorted(maps.Keys(operation.Responses.Map())))
		return nil
	}
	return c.validate(what+": response", described.Value.Content, text)
}

func (c *checker) validate(what string, content openapi3.Content, text string) (value any) {
	c.t.Helper()
	if len(content) == 0 && text != "" {
		c.t.Errorf("%s: got the body %.200s, want none", what, text)
	}

	for _, media := range content {
		if media.Schema.Ref == "" {
			refuseUnknownFields(media.Schema.Value)
		}
		err := json.NewDecoder(strings.NewReader(text)).Decode(&value) // the first line of a stream
		if err == nil {
			err = media.Schema.Value.VisitJSON(value,
				openapi3.SetSchemaErrorMessageCustomizer(func(e *openapi3.SchemaError) string {
					return fmt.Sprint(e.JSONPointer(), " ", e.Reason, " ", e.Origin)
				}))
		}
		if err != nil {
			c.t.Errorf("%s: %.600v", what, err)
		}
	}
	return value
}

// createSamples creates an object of each kind.
func (c *checker) createSamples() {
	for _, r := range [][3]string{
		{"PUT", "roles/{name}", `{"tags":["management"],"permissions":[{"vhost":"/","configure":"","write":"","read":".*"}]}`},
		{"PUT", "users/{user}", `{"password":"secret","tags":[],"roles":["sample"]}`},
		{"PUT", "permissions/{vhost}/{user}", `{"configure":".*","write":".*","read":".*"}`},
		{"PUT", "topic-permissions/{vhost}/{user}", `{"exchange":"sample","write":".*","read":".*"}`},
		{"PUT", "rules/{vhost}/{user}",
			`{"mqtt":[{"effect":"allow","access":"readwrite","filter":"#"},{"effect":"deny","others":true}]}`},
		{"POST", "rules/{vhost}/{user}", `{"acls":[{"effect":"allow","access":"read","resource":"topic","name":"a"}]}`},
		{"PUT", "user-limits/{user}/{name}", `{"value":10}`},
		{"PUT", "vhost-limits/{vhost}/{name}", `{"value":1000}`},
		{"PUT", "quotas", `{"vhost":"/","limits":{"max-queues":100}}`},
		{"PUT", "exchanges/{vhost}/{name}", `{"type":"topic","durable":true}`},
		{"PUT", "exchanges/{vhost}/{name}/log", `{"topic":"events"}`},
		{"PUT", "queues/{vhost}/{name}", `{"durable":true,"arguments":{"x-max-length":100}}`},
		{"PUT", "policies/{vhost}/{name}", `{"pattern":"^sample$","apply-to":"queues","definition":{"message-ttl":3600000}}`},
		{"PUT", "operator-policies/{vhost}/{name}", `{"pattern":"^sample$","apply-to":"queues","definition":{"max-length":50}}`},
		{"POST", "bindings/{vhost}/e/{source}/q/{destination}", `{"routing_key":"sample"}`},
		{"POST", "bindings/{vhost}/e/{source}/e/{destination}", `{"routing_key":"sample"}`},
		{"PUT", "routes/{vhost}/{name}", `{"topic":"events","template":"out/{key}"}`},
		{"PUT", "parameters/shovel/{vhost}/{name}",
			`{"value":{"src-uri":"amqp://","src-queue":"from","dest-uri":"amqp://","dest-queue":"to"}}`},
		{"POST", "exchanges/{vhost}/{name}/publish",
			`{"routing_key":"sample","payload":"text","payload_encoding":"string","properties":{}}`},
		{"POST", "queues/{vhost}/{name}/get", `{"count":1,"ackmode":"ack_requeue_true","encoding":"auto"}`},
	} {
		c.call(r[0], r[1], r[2])
	}

	c.call("POST", "publish/{vhost}?mqtt_topic=unused", "")
	if trace, ok := c.call("POST", "packet-traces", `{"user":"guest","seconds":600}`).(map[string]any); ok {
		c.arguments["packet-traces/id"] = fmt.Sprint(trace["id"])
	}
}

// connectSamples connects a client of each protocol.
func (c *checker) connectSamples(at harness.Addresses) {
	t := c.t
	_, ch := at.DialAMQP(t)
	deliveries, err := ch.Consume("sample", "", false, false, false, false, nil)
	harness.Must(t, err)
	harness.Receive(t, deliveries)
	channel := harness.Get[[]struct{ Name string }](t, c.api, "channels")[0].Name
	c.arguments["channels/name"], c.arguments["connections/name"] = channel, channel[:strings.LastIndex(channel, " (")]

	device := at.DialMQTT(t, "sample", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, device.Subscribe("commands", 1, nil))
	harness.WaitToken(t, device.Publish("sample", 1, true, "retained"))

	reader := at.DialKafka(t, kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("events"))
	_, err = harness.Records(t.Context(), reader, 1)
	harness.Must(t, errors.Join(err, reader.CommitUncommittedOffsets(t.Context())))
	producer := at.DialKafka(t, kgo.TransactionalID("sample"))
	harness.Must(t, producer.BeginTransaction())
	harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "sample"}).FirstErr())
}

// queries are those that a GET needs, by the end of its path.
var queries = map[string]string{
	"/test":               "topic=a",
	"route-test/{vhost}":  "exchange=sample&routing_key=sample",
	"/search":             "text=text",
	"find/{vhost}":        "text=text",
	"allowed":             "check=" + url.QueryEscape(`["/","read","queue","sample"]`),
	"mqtt/topics/{vhost}": "seconds=2",
}

// readAll sends every GET below /api whose path does not match skip, and asks each list for a page too.
func (c *checker) readAll(skip *regexp.Regexp) {
	for _, path := range c.doc.Paths.InMatchingOrder() {
		operation := c.doc.Paths.Value(path).Get
		path, isAPI := strings.CutPrefix(path, "/api/")
		if !isAPI || operation == nil || skip.MatchString(path) {
			continue
		}

		query := ""
		for end, needed := range queries {
			if strings.HasSuffix(path, end) {
				query = needed
			}
		}

		c.call("GET", path+"?"+query, "")
		if operation.Parameters.GetByInAndName("query", "page") != nil {
			c.call("GET", path+"?page=1", "")
		}
	}
}

func checkResponses(t *testing.T, at harness.Addresses, skip string) {
	c := newChecker(t, at.API())
	c.arguments["user-limits/name"] = "max-connections"
	c.arguments["vhost-limits/name"] = "max-connections"
	_, c.arguments["port"], _ = strings.Cut(at.AMQP, ":")
	c.api.Must(t, "PUT", "exchanges/%2F/second", `{"type":"fanout"}`)

	c.createSamples()
	c.connectSamples(at)
	c.readAll(regexp.MustCompile(skip))
	for _, path := range []string{
		"routes/{vhost}/{name}",
		"mqtt/retained/{vhost}/{topic}",
		"mqtt/sessions/{vhost}/{client}",
		"users/{user}",
	} {
		c.call("DELETE", path, "")
	}
	c.call("DELETE", "mqtt/retained/{vhost}?filter=%23", "")
}

// A list of backups needs a bucket, a session a cookie, and a migration its source.
func TestResponsesMatchOpenAPI(t *testing.T) {
	t.Run("one node", func(t *testing.T) {
		checkResponses(t, harness.Start(t).Addresses, `^(backups|session|kafka-migration/.*|cluster|cluster/.*)$`)
	})
	t.Run("three nodes", func(t *testing.T) {
		c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
		checkResponses(t, c.Nodes[0].Addresses, `^(backups|session|kafka-migration/.*)$`)
	})
}
