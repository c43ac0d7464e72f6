package auth

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// Changing a topic's settings and deleting its records need configure permission.
func TestTopicConfigAndDeleteRecordsPermissions(t *testing.T) {
	n := start(t, t.TempDir())
	n.user(t, "u")
	n.grant(t, "/", "u", ".*", ".*", ".*")
	c := newClients(t, n)
	harness.Declare(t, c.channel("u"), "t")
	adm := kadm.NewClient(c.kafka("u"))
	change := []kadm.AlterConfig{{Name: "retention.ms", Value: new("1")}}
	for configure, want := range map[string]error{"^t$": nil, "^other$": kerr.TopicAuthorizationFailed} {
		n.grant(t, "/", "u", configure, ".*", ".*")
		replaced, err := adm.AlterTopicConfigsState(soon(t), change, "t")
		must(t, err)
		changed, err := adm.AlterTopicConfigs(soon(t), change, "t")
		must(t, err)
		deleted, err := adm.DeleteRecords(soon(t), kadm.Offsets{"t": {0: {Topic: "t"}}})
		if auth, ok := errors.AsType[*kadm.AuthError](err); ok {
			err = auth.Err
		} else if err == nil {
			err = deleted.Error()
		}

		for api, got := range map[string]error{
			"AlterConfigs":            replaced[0].Err,
			"IncrementalAlterConfigs": changed[0].Err,
			"DeleteRecords":           err,
		} {
			if !errors.Is(got, want) {
				t.Errorf("%s with configure permission %s: got %v, want %v", api, configure, got, want)
			}
		}
	}
}
