package http

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// accessRow is an element of GET /api/access.
type accessRow struct{ User, Role, Effect, Access, Resource, Match string }

// rulesOf returns the rules of a user or role as sorted texts.
func rulesOf(t *testing.T, client harness.API, holder string) (rules []string) {
	for _, r := range harness.Get[[]accessRow](t, client, "access") {
		if r.User == holder || r.Role == holder {
			rules = append(rules, strings.Join([]string{r.Effect, r.Access, r.Resource, r.Match}, " "))
		}
	}
	slices.Sort(rules)
	return rules
}

func queueRule(effect string, n int) string {
	return fmt.Sprintf(`{"acls":[{"effect":%q,"access":"read","resource":"queue","name":"q%02d"}]}`, effect, n)
}

func TestConcurrentRuleChangesAreAllKept(t *testing.T) {
	const count = 20
	guest := shared.API()
	user, role := harness.Name("user"), harness.Name("role")

	for holder, path := range map[string]string{user: "rules/%2F/" + user, role: "roles/" + role + "/rules/%2F"} {
		var want []string
		for n := range count {
			guest.Must(t, "POST", path, queueRule("allow", n))
			want = append(want, fmt.Sprintf("deny read queue q%02d", n))
		}

		var requests sync.WaitGroup
		send := func(method, path, body string) {
			requests.Go(func() {
				if _, err := guest.Try(method, path, body); err != nil {
					t.Error(err)
				}
			})
		}

		for n := range count {
			send("POST", path, queueRule("deny", n))
			send("POST", path+"/remove", queueRule("allow", n))
			send("PATCH", "roles/"+role, fmt.Sprintf(`{"description":"version %d"}`, n))
		}
		requests.Wait()

		if got := rulesOf(t, guest, holder); !slices.Equal(got, want) {
			t.Errorf("the rules of %s: got %q, want %q", holder, got, want)
		}
	}
}

func TestRemovalOfRulesIsAllOrNothing(t *testing.T) {
	guest := shared.API()
	role := harness.Name("role")
	path := "roles/" + role + "/rules/%2F"
	expect := func(after string, want ...string) {
		t.Helper()
		if got := rulesOf(t, guest, role); len(got) != len(want) || (len(want) > 0 && !strings.HasPrefix(got[0], want[0])) {
			t.Errorf("the rules after %s: got %q, want %q", after, got, want)
		}
	}

	guest.Must(t, "POST", path, `{
		"mqtt":[{"effect":"deny","access":"read","filter":"a/#","except":["a/b"]},{"effect":"deny","others":true}],
		"acls":[{"effect":"allow","access":"configure","resource":"exchange","name":"x"}]}`)
	all := rulesOf(t, guest, role)

	guest.Expect(t, 400, "POST", path+"/remove", `{"mqtt":[{"others":true},{"access":"read","filter":"b"}]}`)
	guest.Expect(t, 400, "POST", path+"/remove", `{"mqtt":[{"effect":"allow","access":"read","filter":"a/#"}]}`)
	guest.Expect(t, 400, "POST", path+"/remove", `{"mqtt":[{"access":"read","filter":"a/#","except":["a/c"]}]}`)
	guest.Expect(t, 200, "POST", path+"/remove?dry_run=true", `{"mqtt":[{"others":true}]}`)
	expect("refused removals and a dry run", all...)

	guest.Must(t, "POST", path+"/remove",
		`{"mqtt":[{"others":true}],"acls":[{"access":"configure","resource":"exchange","name":"x"}]}`)
	expect("a removal", "deny read mqtt a/#")

	guest.Must(t, "POST", path+"/remove", `{"mqtt":[{"access":"read","filter":"a/#"}]}`)
	if text := guest.Must(t, "GET", "roles/"+role, nil); !strings.Contains(text, `"permissions":[]`) {
		t.Errorf("a role without its last rule: got %s, want no permission, which would give access to the tenant", text)
	}
}

func TestPatchOfARoleKeepsTheRest(t *testing.T) {
	guest := shared.API()
	path := "roles/" + harness.Name("role")
	guest.Must(t, "PUT", path, `{"description":"d","tags":["management"],"permissions":[{"vhost":"/","read":"old",
		"topics":[{"exchange":"a","write":"1","read":"1"},{"exchange":"b","write":"1","read":"1"}],
		"mqtt":[{"effect":"allow","access":"read","filter":"#"}]}]}`)

	guest.Must(t, "PATCH", path,
		`{"permissions":[{"vhost":"/","read":"new","topics":[{"exchange":"b","write":"2","read":"2"}]}]}`)

	want := `"description":"d","tags":["management"],"permissions":[{"vhost":"/","configure":"","write":"","read":"new",` +
		`"topics":[{"exchange":"a","write":"1","read":"1"},{"exchange":"b","write":"2","read":"2"}],` +
		`"mqtt":[{"effect":"allow","access":"read","filter":"#"}]}]}`
	if got := guest.Must(t, "GET", path, nil); !strings.HasSuffix(got, want) {
		t.Errorf("the role: got\n%s\nwant one that ends with\n%s", got, want)
	}
}
