package http

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type listedSession struct {
	ClientID  string `json:"client_id"`
	VHost     string
	DataGroup int `json:"data_group"`
}

type sessionPage struct {
	Items    []listedSession
	Filtered int `json:"filtered_count"`
	Total    int `json:"total_count"`
	Pages    int `json:"page_count"`
	Cursor   string
	Partial  bool
}

func clientIDs(sessions []listedSession) (ids []string) {
	for _, s := range sessions {
		ids = append(ids, s.ClientID)
	}
	return ids
}

// addMQTTUser adds a user with the management tag and all permissions in a new virtual host.
func addMQTTUser(t *testing.T, at harness.Addresses, vhost, name string) harness.API {
	t.Helper()
	g := at.API()
	g.Must(t, "PUT", "/api/vhosts/"+vhost, "")
	g.Must(t, "PUT", "/api/users/"+name, `{"password":"secret","tags":"management"}`)
	g.Must(t, "PUT", "/api/permissions/"+vhost+"/"+name, `{"configure":".*","write":".*","read":".*"}`)
	return g.As(name, "secret")
}

func loginTo(vhost string, u harness.API) func(*mqtt.ClientOptions) {
	return func(o *mqtt.ClientOptions) { o.SetUsername(vhost + ":" + u.User).SetPassword(u.Password) }
}

// storeSessions leaves offline sessions without subscriptions.
func storeSessions(t *testing.T, at harness.Addresses, vhost string, u harness.API, ids []string) {
	t.Helper()
	var running sync.WaitGroup
	for part := range slices.Chunk(ids, len(ids)/20+1) {
		running.Go(func() {
			for _, id := range part {
				c, _, err := at.OpenMQTT(id, loginTo(vhost, u), func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
				if err != nil {
					t.Errorf("connecting %s: %v", id, err)
					return
				}
				c.Disconnect(1000)
			}
		})
	}
	running.Wait()
}

func numbered(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("%s%04d", prefix, i))
	}
	return ids
}

// followCursor returns the sessions of all pages.
func followCursor(t *testing.T, u harness.API, path string) (all []listedSession) {
	t.Helper()
	for cursor := ""; ; {
		page := harness.Get[sessionPage](t, u, path+"&cursor="+cursor)
		all = append(all, page.Items...)
		cursor = page.Cursor
		if cursor == "" {
			return all
		}
	}
}

func TestSessionsOfAllDataGroupsAreListedInOrder(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})

	b := c.Nodes[0].Addresses
	g := b.API()
	wait.Equal(t, "three data groups with leaders", 3, func() int {
		led := 0
		for _, n := range c.Nodes {
			led += strings.Count(n.API().Must(t, "GET", "/metrics", ""), "\ntrivium_data_groups_led 1\n")
		}
		return led
	})

	alice, bob := addMQTTUser(t, b, "a", "alice"), addMQTTUser(t, b, "a", "bob")
	devices, meters, pumps := numbered("dev-", 600), numbered("meter-", 30), numbered("a-pump-", 5)
	storeSessions(t, b, "a", alice, devices)
	storeSessions(t, b, "a", bob, meters)
	storeSessions(t, b, "b", addMQTTUser(t, b, "b", "carol"), pumps)
	all := slices.Concat(devices, meters, pumps)
	check := func(what string, got []listedSession, want []string) {
		t.Helper()
		if !slices.Equal(clientIDs(got), want) {
			t.Errorf("%s: got %v, want %v", what, clientIDs(got), want)
		}
	}

	streamed := harness.Get[[]listedSession](t, g, "/api/mqtt/sessions")
	check("the list without pages", streamed, all)
	groups := map[int]int{}
	for _, s := range streamed {
		groups[s.DataGroup]++
	}

	if len(groups) != 3 || groups[0] != 0 {
		t.Errorf("sessions by data group: got %v, want three groups", groups)
	}
	check("pages by cursor", followCursor(t, g, "/api/mqtt/sessions?page_size=7"), all)
	check("pages by cursor that end with a virtual host", followCursor(t, g, "/api/mqtt/sessions?page_size=210"), all)
	check("pages of a prefix", followCursor(t, g, "/api/mqtt/sessions?page_size=7&prefix=dev-01"), devices[100:200])
	check("the sessions of a user without the monitoring tag", followCursor(t, bob, "/api/mqtt/sessions?page_size=7"), meters)

	for _, c := range []struct {
		as              harness.API
		query           string
		want            []string
		filtered, total int
	}{
		{g, "?page=3&page_size=50", all[100:150], 635, 635},
		{g, "?page=13&page_size=50", all[600:], 635, 635},
		{g, "/b?page=1", pumps, 5, 5},
		{g, "?page=2&page_size=20&name=METER", meters[20:], 30, 635},
		{g, "?page=1&name=%5Edev-000%5B12%5D&use_regex=true", devices[1:3], 2, 635},
		{g, "?page=1&user=carol", pumps, 5, 635},
		{g, "?page=1&page_size=1&sort=client_id", pumps[:1], 635, 635},
		{g, "/a?page=1&page_size=1&sort=client_id&sort_reverse=true", meters[29:], 630, 630},
		{bob, "?page=1", meters, 30, 30},
		{bob, "?page=1&user=alice", nil, 0, 0},
	} {
		page := harness.Get[sessionPage](t, c.as, "/api/mqtt/sessions"+c.query)
		check(c.query, page.Items, c.want)
		if page.Filtered != c.filtered || page.Total != c.total || page.Partial {
			t.Errorf("%s as %s: got %d of %d sessions, partial=%v; want %d of %d",
				c.query, c.as.User, page.Filtered, page.Total, page.Partial, c.filtered, c.total)
		}
	}

	for query, want := range map[string]string{
		"page=14&page_size=50":           "page_out_of_range",
		"page=1000&page_size=500":        "follow the cursor",
		"cursor=%21":                     "cursor must be",
		"page=1&name=%28&use_regex=true": "regular expression",
	} {
		if status, body := g.Call(t, "GET", "/api/mqtt/sessions?"+query, ""); status != http.StatusBadRequest ||
			!strings.Contains(body, want) {
			t.Errorf("%s: got %d %s, want 400 with %q", query, status, body, want)
		}
	}

	out, err := command(t, b, "session", "list", "-o", "json").Output()
	harness.Must(t, err)
	var printed []listedSession
	harness.Must(t, json.Unmarshal(out, &printed))
	check("trivium session list", printed, all)
}

func TestSessionBacklogInCommandsAndMetrics(t *testing.T) {
	t.Parallel()
	vhost := harness.Name("fleet")
	owner := addMQTTUser(t, shared, vhost, vhost)
	t.Cleanup(func() {
		trivium(t, "tenant", "delete", vhost)
		trivium(t, "user", "delete", vhost)
	})
	device := shared.DialMQTT(t, "dev/1", loginTo(vhost, owner), func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, device.SubscribeMultiple(map[string]byte{"dev/1/cmd": 1, "dev/1/cfg/#": 1, "$share/g/jobs/#": 1}, nil))
	device.Disconnect(1000)

	wait.For(t, "the session is offline", func() bool {
		return harness.Get[object](t, owner, "/api/mqtt/sessions/"+vhost+"/dev%2F1")["connected"] == false
	})

	publisher := shared.DialMQTT(t, "publisher", loginTo(vhost, owner))
	for _, topic := range []string{"dev/1/cmd", "dev/1/cmd", "dev/1/cfg/a", "jobs/a"} {
		harness.WaitToken(t, publisher.Publish(topic, 1, false, "m"))
	}
	for name, want := range map[string]int{"sessions": 2, "sessions_connected": 1, "subscriptions": 3, "session_messages": 3} {
		line := fmt.Sprintf("\ntrivium_vhost_mqtt_%s{vhost=%q} %d\n", name, vhost, want)
		wait.Contains(t, "the metric"+line, line, func() string {
			return owner.Must(t, "GET", "/metrics/per-object", "")
		})
	}

	for _, c := range []struct {
		line, want string
		code       int
	}{
		{"session list --prefix dev", "dev/1 " + vhost + " false 3 3 0 forever", 0},
		{"session list --of-user nobody -o json", "[]", 0},
		{"session describe dev/1", "$share/g/jobs/# 1 share 1 0 dev/1/cfg/# 1 session 1 0 dev/1/cmd 1 session 2 0", 0},
		{"session delete dev/1", "", 0},
		{"session describe dev/1", "session 'dev/1' not found in tenant", 1},
		{"session delete dev/1", "not found", 1},
		{"session list --limit 1", "publisher", 0},
	} {
		out, code := trivium(t, append(strings.Fields(c.line), "-t", vhost)...)
		if code != c.code || !strings.Contains(strings.Join(strings.Fields(out), " "), c.want) {
			t.Errorf("trivium %s: got exit code %d and\n%s\nwant %d with %q", c.line, code, out, c.code, c.want)
		}
	}
}
