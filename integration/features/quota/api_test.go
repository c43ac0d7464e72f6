package quota

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestUserQuotaPrecedesTheDefaults(t *testing.T) {
	at := harness.Start(t).Addresses
	v, elsewhere := newTenant(t, at, object{}), newTenant(t, at, object{})

	v.api().Must(t, "PUT", "quotas", object{"each_user": true, "limits": object{"max-connections": 1}})
	v.api().Must(t, "PUT", "quotas", object{"vhost": v.name, "each_user": true, "limits": object{"max-connections": 2}})
	own, exempt := v.newUser(""), v.newUser("")
	v.api().Must(t, "PUT", "quotas", object{"user": own.user, "limits": object{"max-connections": 3}})
	v.api().Must(t, "PUT", "quotas", object{"user": exempt.user, "limits": object{"max-connections": -1}})
	const most = 4
	for _, c := range []struct {
		what string
		as   tenant
		want int
	}{
		{"the default of all users", elsewhere, 1},
		{"the tenant's default, for a user who is connected elsewhere", v, 2},
		{"the tenant's default, for another user", v.newUser(""), 2},
		{"the user's quota", own, 3},
		{"an unlimited user", exempt, most},
	} {
		got := 0
		for ; got < most; got++ {
			if _, err := c.as.openAMQP(); err != nil {
				break
			}
		}
		if got != c.want {
			t.Errorf("connections under %s: got %d, want %d", c.what, got, c.want)
		}
	}
}

func TestQuotasAreListedWithUsageAndOnlyAdministratorsSetThem(t *testing.T) {
	v, hidden := newTenant(t, shared, object{"max-connections": 5, "max-queues": 6, "max-sessions": 7}), newSmallTenant(t)
	_, ch := v.amqp()
	harness.Declare(t, ch, "q")
	v.mqtt()
	user := v.newUser("policymaker")
	want := []row{
		{VHost: v.name, Name: "max-connections", Limit: 5, Usage: 2},
		{VHost: v.name, Name: "max-queues", Limit: 6, Usage: 1},
		{VHost: v.name, Name: "max-sessions", Limit: 7, Usage: 1},
	}

	wait.For(t, "the user to see only the tenant's quotas, with their usage", func() bool {
		return slices.Equal(user.rows("quotas"), want)
	})
	if status, body := user.api().Call(t, "GET", "quotas/"+hidden.name, nil); status < 400 {
		t.Errorf("quotas of another tenant: got %d %s, want a refusal", status, body)
	}
	if status, _ := user.api().Call(t, "PUT", "quotas", object{
		"vhost":  v.name,
		"limits": object{"max-queues": nil},
	}); status != http.StatusUnauthorized {
		t.Errorf("PUT by a policymaker: got %d, want 401", status)
	}

	for _, body := range []object{
		{"limits": object{"max-queues": 1}},
		{"vhost": v.name, "limits": object{"max-message-rate": 0}},
		{"vhost": v.name, "limits": object{"unknown": nil}},
		{"vhost": v.name, "user": "guest", "limits": object{"max-connections": 1}},
		{"each_user": true, "limits": object{"max-stored-bytes": 1}},
	} {
		if status, response := v.api().Call(t, "PUT", "quotas", body); status != http.StatusBadRequest {
			t.Errorf("PUT %v: got %d %s, want 400", body, status, response)
		}
	}

	if strings.Contains(shared.API().Anonymous().Must(t, "GET", "/metrics", nil), v.name) {
		t.Error("the metrics name a tenant without a login")
	}

	metrics := shared.API().Must(t, "GET", "/metrics", nil)
	for _, line := range []string{
		`trivium_quota_limit{quota="max-queues",vhost="` + v.name + `"} 6`,
		`trivium_quota_usage{quota="max-queues",vhost="` + v.name + `"} 1`,
	} {
		if !strings.Contains(metrics, line) {
			t.Errorf("the metrics lack %s", line)
		}
	}
}

func TestDefinitionsCarryQuotas(t *testing.T) {
	v := newTenant(t, harness.Start(t).Addresses, object{"max-stored-bytes": 1000, "max-queues": 5})
	for _, scope := range []object{
		{"each_user": true},
		{"vhost": v.name, "each_user": true},
		{"user": v.newUser("").user},
		{"user": "ext:company:anna"},
	} {
		scope["limits"] = object{"max-byte-rate": 100, "max-connections": 10}
		v.api().Must(t, "PUT", "quotas", scope)
	}

	want := v.rows("quotas")
	var file object
	v.api().Get(t, "definitions", &file)
	forRabbitMQ, err := json.Marshal([]any{file["users"], file["vhosts"], file["parameters"]})
	harness.Must(t, err)
	if text := string(forRabbitMQ); strings.Contains(text, "max-byte-rate") || strings.Contains(text, "max-stored-bytes") {
		t.Errorf("RabbitMQ's sections have quotas that it refuses: %s", text)
	}

	v.at = harness.Start(t).Addresses
	v.api().Must(t, "POST", "definitions", file)
	if got := v.rows("quotas"); !slices.Equal(got, want) || len(got) != 10 {
		t.Errorf("quotas after the import: got %v, want the 10 of %v", got, want)
	}

	clone := newTenant(t, v.at, object{})
	v.api().Must(t, "POST", "definitions/"+clone.name, json.RawMessage(v.api().Must(t, "GET", "definitions/"+v.name, nil)))
	if got := v.rows("quotas/" + clone.name); len(got) != 4 {
		t.Errorf("quotas after the import of one vhost: got %v, want 4", got)
	}
	v.api().Must(t, "DELETE", "vhosts/"+clone.name, nil)
	if got := v.rows("quotas"); !slices.Equal(got, want) {
		t.Errorf("quotas after the deletion of that vhost: got %v, want %v", got, want)
	}
}

func TestKafkaQuotaAPIs(t *testing.T) {
	v := newTenant(t, harness.Start(t).Addresses, object{})
	user := v.newUser("")
	admin, plain := kadm.NewClient(v.kafka()), kadm.NewClient(user.kafka())

	alter := func(c *kadm.Client, entityType string, name *string, op kadm.AlterClientQuotaOp) error {
		t.Helper()
		results, err := c.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: entityType, Name: name}},
			Ops:    []kadm.AlterClientQuotaOp{op},
		}})
		harness.Must(t, err)
		return results[0].Err
	}

	rate := kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Value: 1 << 20}
	harness.Must(t, alter(admin, "user", &user.user, rate))
	harness.Must(t, alter(admin, "user", nil, rate))
	want := []row{
		{EachUser: true, Name: "max-byte-rate", Limit: 1 << 20},
		{User: user.user, Name: "max-byte-rate", Limit: 1 << 20},
	}

	if got := v.rows("quotas"); len(got) != 2 || !slices.Contains(got, want[0]) || !slices.Contains(got, want[1]) {
		t.Errorf("quotas: got %v, want %v", got, want)
	}

	for _, c := range []struct {
		filter kadm.DescribeClientQuotaComponent
		want   int
	}{
		{kadm.DescribeClientQuotaComponent{Type: "user", MatchType: kmsg.QuotasMatchTypeAny}, 2},
		{kadm.DescribeClientQuotaComponent{Type: "user", MatchType: kmsg.QuotasMatchTypeDefault}, 1},
		{kadm.DescribeClientQuotaComponent{Type: "user", MatchName: &user.user}, 1},
		{kadm.DescribeClientQuotaComponent{Type: "client-id", MatchType: kmsg.QuotasMatchTypeAny}, 0},
	} {
		got, err := admin.DescribeClientQuotas(t.Context(), false, []kadm.DescribeClientQuotaComponent{c.filter})
		if err != nil || len(got) != c.want || c.want > 0 && got[0].Values[0].Value != rate.Value {
			t.Errorf("describe %+v: got %v, %v; want %d entries with the rate", c.filter, got, err, c.want)
		}
	}

	_, describeErr := plain.DescribeClientQuotas(t.Context(), false, nil)
	for what, c := range map[string]struct{ got, want error }{
		"describe without a tag": {describeErr, kerr.ClusterAuthorizationFailed},
		"alter without a tag": {alter(plain, "user", &user.user, kadm.AlterClientQuotaOp{Key: rate.Key, Remove: true}),
			kerr.ClusterAuthorizationFailed},
		"a client ID":     {alter(admin, "client-id", nil, rate), kerr.InvalidRequest},
		"an unknown user": {alter(admin, "user", new("nobody"), rate), kerr.InvalidRequest},
		"a request percentage": {alter(admin, "user", nil, kadm.AlterClientQuotaOp{Key: "request_percentage", Value: 1}),
			kerr.InvalidRequest},
	} {
		if !errors.Is(c.got, c.want) {
			t.Errorf("%s: got %v, want %v", what, c.got, c.want)
		}
	}

	harness.Must(t, alter(admin, "user", nil, kadm.AlterClientQuotaOp{Key: rate.Key, Remove: true}))
	if got := v.rows("quotas"); !slices.Equal(got, want[1:]) {
		t.Errorf("quotas after the removal: got %v, want %v", got, want[1:])
	}

	harness.Must(t, alter(admin, "user", nil, kadm.AlterClientQuotaOp{Key: "consumer_byte_rate", Value: 5000}))
	if got, want := v.rows("quotas"), (row{EachUser: true, Name: "max-consume-byte-rate", Limit: 5000}); !slices.ContainsFunc(got,
		func(r row) bool { return r.Name == want.Name && r.Limit == want.Limit }) {
		t.Errorf("quotas: got %v, want one like %v", got, want)
	}
}
