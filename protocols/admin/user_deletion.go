package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// ownedInfo is an element of GET /api/users/{name}/deletion: an object that acts with a user's permissions.
type ownedInfo struct {
	VHost string `json:"vhost"`
	Kind  string `json:"kind"` // exchange_log, route, shovel, policy or queue
	Name  string `json:"name"`
	// Stops is set if the object, or the part of it that Effect names, ends with the user.
	Stops  bool   `json:"stops"`
	Effect string `json:"effect"`
}

// previewUserDeletion is GET /api/users/{name}/deletion. It lists what stops and what goes on if the
// user is deleted.
func previewUserDeletion(c *call) error {
	user := c.args[0]
	if _, err := c.s.broker.User(user); err != nil {
		return errNotFound
	}

	vhosts := c.visibleVHosts()
	rows := append(c.s.workersOf(user, vhosts), c.s.redirectsOf(user, vhosts)...)
	return list(c, rows, func(o *ownedInfo) string { return o.Name }, func(o *ownedInfo) any { return o })
}

// workersOf returns the exchange logs, routes and shovels of a user.
func (s *Server) workersOf(user string, vhosts []string) (rows []ownedInfo) {
	add := func(vhost, kind, name string, outlives bool) {
		effect := "stops until another user sets it"
		if outlives {
			effect = "goes on with the permissions that the user had when setting it"
		}
		rows = append(rows, ownedInfo{vhost, kind, name, !outlives, effect})
	}

	for _, l := range s.status.ExchangeLogs(vhosts...) {
		if l.User == user {
			add(l.Tenant, "exchange_log", l.Exchange, l.Subject != "")
		}
	}
	for _, g := range s.topicRoutes(vhosts...) {
		if r := g.Spec.Route; r.User == user {
			add(r.Tenant, "route", r.Name, r.Subject != "")
		}
	}
	for _, vhost := range vhosts {
		for _, spec := range s.broker.Shovels.List(vhost) {
			if spec.User == user && spec.Result == nil {
				add(vhost, "shovel", spec.Name, spec.OutlivesUser())
			}
		}
	}
	return rows
}

// redirectsOf returns the policies and queues whose redirected messages need a user's permissions.
func (s *Server) redirectsOf(user string, vhosts []string) (rows []ownedInfo) {
	s.broker.View.State().Policies(func(p *kernel.Policy) {
		if auth.UserOf(p.Author) == user {
			rows = append(rows, ownedInfo{p.Tenant, "policy", p.Name, false, "goes on, but what it redirects no longer reaches MQTT until another user sets it"})
		}
	})

	for _, g := range s.status.Queues(vhosts...) {
		q := g.Queue()
		if q != nil && q.Declarer == user && queuesettings.Find(q.Arguments, queuesettings.DeadLetterExchange) != nil {
			rows = append(rows, ownedInfo{g.Address.Tenant, "queue", g.Name, false, "goes on, but its dead letters no longer reach MQTT until another user declares it"})
		}
	}
	return rows
}
