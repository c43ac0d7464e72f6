package admin

import (
	"cmp"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/precondition"
)

// unconditionalPuts are the PUTs that do not write a named object, with what they do instead.
var unconditionalPuts = map[*api.Declaration]string{
	api.PutClusterName.Declaration:     "is not supported",
	api.PutGlobalParameter.Declaration: "is not supported",
	api.PutOtherParameter.Declaration:  "is not supported",
	api.PutDefinitions.Declaration:     "imports many objects",
	api.StartMigration.Declaration:     "starts or extends a migration, and replaces nothing",
	api.ReceiveMQTT.Declaration:        "turns a switch on",
	api.PauseRebalance.Declaration:     "turns a switch on",
	api.DrainNode.Declaration:          "starts an operation",
	api.StartRemoval.Declaration:       "starts an operation",
	api.MoveLeader.Declaration:         "starts an operation",
	api.PutLogLevel.Declaration:        "sets one value of the process",
	api.PutIntendedSize.Declaration:    "sets one value of the cluster",
	api.PutClusterSettings.Declaration: "sets only the values that it names",
}

// conditionalPut is an example of an operation that takes preconditions.
type conditionalPut struct {
	op      *api.Declaration
	path    string
	first   string // the body that creates the object
	second  string // a body with other settings; empty if the object has none that can change
	exists  bool   // another example has created the object
	hasNone bool   // there is no GET at the path
}

// The order matters, because later objects need earlier ones.
var conditionalPuts = []conditionalPut{
	{op: api.PutVHost.Declaration, path: "vhosts/v", first: `{}`, second: `{"description":"d"}`},
	{op: api.PutUser.Declaration, path: "users/u", first: `{"password":"p","tags":""}`, second: `{"tags":"management"}`},
	{op: api.PutRole.Declaration, path: "roles/r", first: `{}`, second: `{"description":"d"}`},
	{op: api.RevokeIdentity.Declaration, path: "identities/ext:idp:anna/revocation", hasNone: true},
	{
		op:     api.PutPermission.Declaration,
		path:   "permissions/v/u",
		first:  `{"configure":"a","write":"a","read":"a"}`,
		second: `{"configure":"a","write":"a","read":"b"}`,
	},
	{
		op:     api.PutTopicPermission.Declaration,
		path:   "topic-permissions/v/u",
		first:  `{"exchange":"amq.topic","write":"a","read":"a"}`,
		second: `{"exchange":"amq.topic","write":"a","read":"b"}`,
	},
	{
		op:     api.PutRules.Declaration,
		path:   "rules/v/u",
		first:  `{"mqtt":[{"effect":"allow","access":"read","filter":"a"}]}`,
		second: `{"mqtt":[{"effect":"allow","access":"read","filter":"b"}]}`,
	},
	{op: api.PutQuotas.Declaration, path: "quotas", first: `{"each_user":true,"limits":{"max-channels":9}}`, hasNone: true},
	{op: api.PutVHostLimit.Declaration, path: "vhost-limits/v/max-queues", first: `{"value":90}`, second: `{"value":91}`},
	{op: api.PutUserLimit.Declaration, path: "user-limits/u/max-channels", first: `{"value":1}`, second: `{"value":2}`},
	{op: api.PutQueue.Declaration, path: "queues/v/q", first: `{"durable":true}`},
	{op: api.PutQueue.Declaration, path: "queues/v/$share%2Fg%2Fs%2F%23", first: `{"durable":true}`},
	{op: api.PutExchange.Declaration, path: "exchanges/v/x", first: `{"type":"topic","durable":true}`},
	{op: api.PutExchangeLog.Declaration, path: "exchanges/v/x/log", first: `{}`, second: `{"partitions":2,"retention_ms":5000}`},
	{
		op:     api.PutTopic.Declaration,
		path:   "topics/v/t",
		first:  `{}`,
		second: `{"retention_ms":5000,"config":{"max.message.bytes":"9000"}}`,
	},
	{
		op:     api.PutTopicConfig.Declaration,
		path:   "topics/v/t/config",
		first:  `{"config":{"max.message.bytes":"9000"}}`,
		second: `{"partitions":2,"config":{"max.message.bytes":"8000"}}`,
		exists: true,
	},
	{op: api.PutRoute.Declaration, path: "routes/v/r", first: `{"topic":"t","template":"a"}`, second: `{"topic":"t","template":"b"}`},
	{
		op:     api.PutPolicy.Declaration,
		path:   "policies/v/p",
		first:  `{"pattern":"^z","definition":{"max-length":1}}`,
		second: `{"pattern":"^z","definition":{"max-length":2}}`,
	},
	{
		op:     api.PutOperatorPolicy.Declaration,
		path:   "operator-policies/v/p",
		first:  `{"pattern":"^z","apply-to":"queues","definition":{"max-length":1}}`,
		second: `{"pattern":"^z","apply-to":"queues","definition":{"max-length":2}}`,
	},
	{
		op:     api.PutShovelParameter.Declaration,
		path:   "parameters/shovel/v/s",
		first:  `{"value":{"src-queue":"q","dest-queue":"a"}}`,
		second: `{"value":{"src-queue":"q","dest-queue":"b"}}`,
	},
}

func TestEveryPutOfANamedObjectTakesPreconditions(t *testing.T) {
	for _, d := range api.Declarations() {
		needsThem := d.Method() == http.MethodPut && unconditionalPuts[d] == ""
		hasExample := slices.ContainsFunc(conditionalPuts, func(put conditionalPut) bool { return put.op == d })
		hasReader := precondition.Covers(d)

		if d.Conditional != needsThem || hasReader != needsThem || hasExample != needsThem {
			t.Errorf("%s: got Conditional %t, precondition.Covers %t, and an example in conditionalPuts %t; want all %t",
				d.Route, d.Conditional, hasReader, hasExample, needsThem)
		}
	}
}

// expect sends a request as guest with pairs of header names and values, checks its status, and returns its ETag and body.
func (n *testNode) expect(t *testing.T, want int, method, path, body string, headers ...string) (etag, response string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, n.url+"/api/"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.SetBasicAuth("guest", "guest")
	for pair := range slices.Chunk(headers, 2) {
		req.Header.Set(pair[0], pair[1])
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}

	isWanted := resp.StatusCode == want || (want == anySuccess && resp.StatusCode < http.StatusMultipleChoices)
	if !isWanted {
		t.Fatalf("%s %s %q: got %d %s, want %d", method, path, headers, resp.StatusCode, text, want)
	}
	return resp.Header.Get(api.ETagHeader), string(text)
}

const anySuccess = 0

func (n *testNode) etag(t *testing.T, path string) string {
	t.Helper()
	etag, _ := n.expect(t, http.StatusOK, http.MethodGet, path, "")
	if etag == "" {
		t.Fatalf("GET %s: got no ETag, want one", path)
	}
	return etag
}

func TestPreconditionsProtectEveryKindOfObject(t *testing.T) {
	n := start(t)
	const failed, put = http.StatusPreconditionFailed, http.MethodPut

	for _, o := range conditionalPuts {
		if !o.exists {
			n.expect(t, failed, put, o.path, o.first, api.IfMatchHeader, "*")
			n.expect(t, anySuccess, put, o.path, o.first, api.IfNoneMatchHeader, "*")
		}
		if o.hasNone {
			n.expect(t, failed, put, o.path, o.first, api.IfNoneMatchHeader, "*")
			continue
		}

		other, read := cmp.Or(o.second, o.first), n.etag(t, o.path)
		n.expect(t, failed, put, o.path, other, api.IfNoneMatchHeader, "*")
		n.expect(t, failed, put, o.path, other, api.IfMatchHeader, `"another"`)
		n.expect(t, failed, put, o.path, other, api.IfMatchHeader, "")
		if now := n.etag(t, o.path); now != read {
			t.Errorf("%s after refused changes: got the ETag %s, want still %s", o.path, now, read)
		}

		n.expect(t, anySuccess, put, o.path, other, api.IfMatchHeader, `"another", W/`+strings.TrimSuffix(read, `"`)+`-gzip"`)
		if o.second != "" {
			n.expect(t, failed, put, o.path, o.first, api.IfMatchHeader, read)
			n.expect(t, anySuccess, put, o.path, o.second) // as RabbitMQ's tools send it
		}
	}

	// Creating a tenant and changing a topic take several commits, and the precondition must not stop the later ones.
	n.expect(t, http.StatusOK, http.MethodGet, "permissions/v/guest", "")
	_, topic := n.expect(t, http.StatusOK, http.MethodGet, "topics/v/t?columns=partitions,retention_ms", "")
	if !strings.Contains(topic, `"partitions":2`) || !strings.Contains(topic, `"retention_ms":5000`) {
		t.Errorf("got the topic %s, want 2 partitions and a retention of 5000 ms", topic)
	}
}

func TestPreconditionsProtectEveryDeletion(t *testing.T) {
	n := start(t)
	for _, o := range conditionalPuts {
		n.expect(t, anySuccess, http.MethodPut, o.path, o.first)
	}

	for _, o := range slices.Backward(conditionalPuts) {
		if o.hasNone || o.exists {
			continue
		}
		read := n.etag(t, o.path)
		n.expect(t, http.StatusPreconditionFailed, http.MethodDelete, o.path, "", api.IfMatchHeader, `"another"`)
		n.expect(t, anySuccess, http.MethodDelete, o.path, "", api.IfMatchHeader, read)
	}
}

func TestETagOfAQueueDoesNotMatchItsSuccessor(t *testing.T) {
	n := start(t)
	const path = "queues/%2F/jobs"
	n.mustSend(t, http.MethodPut, path, `{"durable":true}`)
	read := n.etag(t, path)
	n.mustSend(t, http.MethodDelete, path, "")
	n.mustSend(t, http.MethodPut, path, `{"durable":true}`)

	n.expect(t, http.StatusPreconditionFailed, http.MethodDelete, path, "", api.IfMatchHeader, read)

	n.expect(t, http.StatusOK, http.MethodGet, path, "")
}

func TestETagsCoverSecretsButNoCounters(t *testing.T) {
	n := start(t)
	webhook := func(secret string) string {
		return `{"stopped":true,"value":{"src-queue":"q","dest-uri":"` + n.url + `/` + secret + `","dest-headers":{"X-Key":"` + secret + `"}}}`
	}
	n.mustSend(t, http.MethodPut, "queues/%2F/q", `{"durable":true}`)
	n.mustSend(t, http.MethodPut, "users/u", `{"password":"one","tags":""}`)
	n.mustSend(t, http.MethodPut, "parameters/shovel/%2F/s", webhook("one"))
	before := map[string]string{}
	for _, path := range []string{"queues/%2F/q", "topics/%2F/q", "users/u", "parameters/shovel/%2F/s"} {
		before[path] = n.etag(t, path)
	}

	n.mustSend(t, http.MethodPut, "users/u", `{"password":"two","tags":""}`)
	n.mustSend(t, http.MethodPut, "parameters/shovel/%2F/s", webhook("two"))
	n.mustSend(t, http.MethodPost, "exchanges/%2F/amq.default/publish",
		`{"routing_key":"q","properties":{},"payload":"x","payload_encoding":"string"}`)

	for path, old := range before {
		hasSecret := path == "users/u" || path == "parameters/shovel/%2F/s"
		if got := n.etag(t, path); (got != old) != hasSecret {
			t.Errorf("%s: got the ETag %s after %s, want another one: %t", path, got, old, hasSecret)
		}
	}
	if _, text := n.expect(t, http.StatusOK, http.MethodGet, "parameters/shovel/%2F/s?redact=true", ""); strings.Contains(text, "two") {
		t.Errorf("with redact: got %s, want no secret", text)
	}
}

func TestPreconditionsAreNeverIgnored(t *testing.T) {
	n := start(t)
	twoQuotas := `{"vhost":"/","limits":{"max-queues":5,"max-connections":5}}`

	n.expect(t, http.StatusBadRequest, http.MethodPut, "definitions", `{}`, api.IfNoneMatchHeader, "*")
	n.expect(t, http.StatusBadRequest, http.MethodDelete, "queues/%2F/q/contents", "", api.IfMatchHeader, "*")
	n.expect(t, http.StatusPreconditionFailed, http.MethodPatch, "roles/r", `{}`, api.IfMatchHeader, "*")
	n.expect(t, http.StatusPreconditionFailed, http.MethodPost, "rules/%2F/guest", `{}`, api.IfMatchHeader, "*")
	n.expect(t, http.StatusBadRequest, http.MethodPut, "quotas", twoQuotas, api.IfNoneMatchHeader, "*")
	n.expect(t, http.StatusPreconditionFailed, http.MethodPut, "users/guest?dry_run=true", `{"tags":"administrator"}`,
		api.IfNoneMatchHeader, "*")
}
