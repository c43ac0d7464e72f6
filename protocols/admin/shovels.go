package admin

import (
	"cmp"
	"crypto/rand"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// shovelResources precede the routes of other runtime parameters.
var shovelResources = []resource{
	{"parameters", rolePolicymaker, methods{onGet: listParameters}},
	{"parameters/shovel", rolePolicymaker, methods{onGet: listParameters}},
	{"parameters/shovel/{vhost}", rolePolicymaker, methods{onGet: listParameters}},
	{"parameters/shovel/{vhost}/{name}", rolePolicymaker, methods{onGet: getShovelParameter, onPut: putShovelParameter, onDelete: deleteShovel}},
	{"shovels", roleManagement, methods{onGet: listShovels}},
	{"shovels/{vhost}", roleManagement, methods{onGet: listShovels}},
	{"shovels/vhost/{vhost}/{name}", roleManagement, methods{onGet: getShovel, onDelete: deleteShovel}},
	{"shovels/vhost/{vhost}/{name}/restart", roleManagement, methods{onDelete: setShovelStopped(true, false)}},
	{"shovels/vhost/{vhost}/{name}/start", roleManagement, methods{onPost: setShovelStopped(false)}},
	{"shovels/vhost/{vhost}/{name}/stop", roleManagement, methods{onPost: setShovelStopped(true)}},
	{"queues/{vhost}/{name}/move", roleManagement, methods{onPost: startMove(false)}},
	{"queues/{vhost}/{name}/redrive", roleManagement, methods{onGet: previewRedrive, onPost: startMove(true)}},
}

// shovelInfo describes a shovel and its progress, with RabbitMQ's names where it has the field.
type shovelInfo struct {
	Name         string          `json:"name"`
	VHost        string          `json:"vhost"`
	Type         string          `json:"type"` // dynamic, move, redrive or migration
	User         string          `json:"user"`
	OutlivesUser bool            `json:"outlives_user"`
	Node         string          `json:"node,omitempty"`
	Filter       *predicate.Spec `json:"filter,omitempty"`
	Remote       bool            `json:"remote"`

	SourceProtocol shovel.Protocol `json:"src_protocol"`
	SourceURI      string          `json:"src_uri"`
	SourceQueue    string          `json:"src_queue,omitempty"`
	SourceExchange *string         `json:"src_exchange,omitempty"`
	SourceKey      *string         `json:"src_exchange_key,omitempty"`
	SourceTopic    string          `json:"src_topic,omitempty"`
	TargetProtocol shovel.Protocol `json:"dest_protocol"`
	TargetURI      string          `json:"dest_uri"`
	TargetQueue    string          `json:"dest_queue,omitempty"`
	TargetExchange *string         `json:"dest_exchange,omitempty"`
	TargetKey      *string         `json:"dest_exchange_key,omitempty"`
	TargetTopic    string          `json:"dest_topic,omitempty"`

	State     shovel.State `json:"state"`
	Reason    string       `json:"reason,omitempty"`
	LastError string       `json:"last_error,omitempty"`
	Warning   string       `json:"warning,omitempty"`
	Moved     uint64       `json:"forwarded"`
	Refused   uint64       `json:"refused"`
	Looped    uint64       `json:"looped"`
	Lag       *int64       `json:"lag"` // nil if it is unknown
	Created   string       `json:"timestamp"`

	Unroutable      uint64 `json:"unroutable"`
	DeadLettered    uint64 `json:"dead_lettered"`
	Filtered        uint64 `json:"filtered"`
	Expired         uint64 `json:"expired"`
	DeadLetterQueue string `json:"dead_letter_queue,omitempty"` // it exists once it has had a message
	DeadLetterVHost string `json:"dead_letter_vhost,omitempty"`
}

// endpointURI returns the first URI of an endpoint without its password.
func endpointURI(e *shovel.Endpoint) string {
	if e.Remote() {
		return shovel.Redact(e.URIs[0])
	}
	scheme := strings.TrimSuffix(string(e.Protocol), "091")
	if e.Tenant == kernel.DefaultTenant {
		return scheme + "://"
	}
	return scheme + ":///" + e.Tenant
}

func (c *call) describeShovels(specs []*shovel.Spec) []shovelInfo {
	list := make([]shovelInfo, len(specs))
	for i, status := range c.s.broker.Shovels.Describe(c.r.Context(), specs) {
		spec := specs[i]
		from, to := &spec.Source, &spec.Target
		info := shovelInfo{
			Name: spec.Name, VHost: spec.Tenant, Type: "dynamic", User: spec.Owner.User(), OutlivesUser: spec.OutlivesUser(c.s.broker.View.Directory()),
			Filter: spec.Filter, Remote: spec.Remote(),
			SourceProtocol: from.Protocol, SourceURI: endpointURI(from), SourceQueue: from.Queue, SourceExchange: from.Exchange, SourceKey: from.Key, SourceTopic: from.Topic,
			TargetProtocol: to.Protocol, TargetURI: endpointURI(to), TargetQueue: to.Queue, TargetExchange: to.Exchange, TargetKey: to.Key, TargetTopic: to.Topic,
			State: status.State, Reason: status.Reason, LastError: status.LastError, Moved: status.Moved, Refused: status.Refused, Looped: status.Looped,
			Created: spec.Created.UTC().Format(time.DateTime), Unroutable: status.Unroutable, DeadLettered: status.DeadLettered, Filtered: status.Filtered, Warning: spec.Warning,
			Expired: status.Expired,
		}

		if vhost, queue := spec.DeadLetters(); queue != "" {
			info.DeadLetterVHost, info.DeadLetterQueue = vhost, queue
		}
		switch {
		case spec.Migration != nil:
			info.Type = "migration"
		case spec.Redrive:
			info.Type = "redrive"
		case spec.Parameters == nil:
			info.Type = "move"
		}
		if status.Lag >= 0 {
			info.Lag = &status.Lag
		}

		if leader, _ := c.s.status.Placement(c.s.broker.Shovels.Location(spec)); leader != "" && spec.Result == nil {
			info.Node = nodeName(leader)
		}
		list[i] = info
	}
	return list
}

// canSeeShovel reports whether the user may see a shovel of a visible virtual host. Its filter and
// its errors may quote messages.
func (c *call) canSeeShovel(spec *shovel.Spec) bool {
	return c.canSeeOwned(spec.Owner, spec.Tenant) || (c.hasRole(rolePolicymaker) && spec.Parameters != nil)
}

// listShovels is GET /api/shovels[/{vhost}].
func listShovels(c *call) error {
	var specs []*shovel.Spec
	for _, vhost := range c.selectedVHosts() {
		specs = append(specs, c.s.broker.Shovels.List(vhost)...)
	}
	specs = slices.DeleteFunc(specs, func(spec *shovel.Spec) bool { return !c.canSeeShovel(spec) })
	return list(c, c.describeShovels(specs), func(s *shovelInfo) string { return s.Name }, func(s *shovelInfo) any { return s })
}

// shovel returns the shovel that the path names.
func (c *call) shovel() (*shovel.Spec, error) {
	spec, ok := c.s.broker.Shovels.Get(c.args[0], c.args[1])
	if !ok || !c.canSeeShovel(spec) {
		return nil, errNotFound
	}
	return spec, nil
}

// getShovel is GET /api/shovels/vhost/{vhost}/{name}.
func getShovel(c *call) error {
	spec, err := c.shovel()
	if err != nil {
		return err
	}
	return writeObject(c, c.describeShovels([]*shovel.Spec{spec})[0])
}

// requireRemoteShovels checks that the user may make the broker connect to other hosts.
func (c *call) requireRemoteShovels() error {
	if c.hasRole(roleAdministrator) {
		return nil
	}
	return c.denyTag(kernel.TagAdministrator, "Only an administrator may manage a shovel that connects to another broker or calls a webhook")
}

// changeableShovel returns the shovel that the path names, if the user may stop or delete it. With
// start, the user must also be allowed to use the permissions of the shovel's user.
func (c *call) changeableShovel(start bool) (*shovel.Spec, error) {
	spec, err := c.shovel()
	switch {
	case err != nil:
		return nil, err
	case spec.Remote():
		err = c.requireRemoteShovels()
	case !c.owns(spec.Owner) && (start || spec.Parameters == nil):
		err = c.requireRole(roleAdministrator)
	case spec.Parameters != nil:
		err = c.requireRole(rolePolicymaker)
	}
	return spec, err
}

// deleteShovel is DELETE /api/shovels/vhost/{vhost}/{name} and /api/parameters/shovel/{vhost}/{name}.
func deleteShovel(c *call) error {
	spec, err := c.changeableShovel(false)
	if err == nil {
		err = c.s.broker.Shovels.Delete(c.r.Context(), spec.Tenant, spec.Name)
	}
	if err != nil {
		return err
	}
	return c.noContent()
}

// setShovelStopped returns the handler that stops or starts a shovel, once for each step.
func setShovelStopped(steps ...bool) handler {
	return func(c *call) error {
		spec, err := c.changeableShovel(slices.Contains(steps, false))
		for _, stopped := range steps {
			if err == nil {
				err = c.s.broker.Shovels.SetStopped(c.r.Context(), spec.Tenant, spec.Name, stopped)
			}
		}
		if err != nil {
			return err
		}
		return c.noContent()
	}
}

// startMove returns the handler of POST /api/queues/{vhost}/{name}/move or redrive. It responds with
// the shovel that does the work.
func startMove(redrive bool) handler {
	return func(c *call) error {
		var body struct {
			Queue    string         `json:"queue"`
			Exchange *string        `json:"exchange"`
			Key      *string        `json:"routing_key"`
			VHost    string         `json:"vhost"`
			Filter   predicate.Spec `json:"filter"`
		}

		if err := c.read(&body); err != nil {
			return err
		}
		kind := "move"
		if redrive {
			kind = "redrive"
		}
		if named := body.Queue != "" || body.Exchange != nil; named == redrive || (redrive && body.VHost != "") {
			return badRequest("a move needs a queue or an exchange as its target, and a redrive takes none")
		}

		spec := shovel.Spec{
			Tenant: c.args[0], Name: kind + "-" + strings.ToLower(rand.Text()[:10]),
			Owner:  access.OwnerOf(c.user.Identity(c.args[0])), // a move ends by itself, so it may keep the caller's grant
			Source: shovel.Endpoint{Protocol: shovel.AMQP, Tenant: c.args[0], Queue: c.args[1], Predeclared: true},
			Target: shovel.Endpoint{
				Protocol: shovel.AMQP, Tenant: cmp.Or(body.VHost, c.args[0]), Queue: body.Queue, Exchange: body.Exchange, Key: body.Key, Predeclared: true,
			},
			Until: shovel.QueueLength, Redrive: redrive, KeepAddress: true, WaitForRoom: true,
		}

		if !body.Filter.IsZero() {
			spec.Filter = &body.Filter
		}

		auditOf(c.r).add(fields{"shovel": spec.Name, "target": spec.Target, "filtered": spec.Filter != nil})
		if _, err := c.s.broker.Shovels.Put(c.r.Context(), spec, true); err != nil {
			return err
		}
		writeJSON(c.w, http.StatusCreated, fields{"name": spec.Name, "vhost": spec.Tenant})
		return nil
	}
}

var (
	metricShovelMoved        = total("trivium_shovel_forwarded_total", "Messages that the shovel's target has confirmed.")
	metricShovelUnroutable   = total("trivium_shovel_unroutable_total", "Copies that the shovel's target exchange did not route.")
	metricShovelDeadLettered = total("trivium_shovel_dead_lettered_total", "Messages that went to the shovel's dead-letter queue.")
	metricShovelFiltered     = total("trivium_shovel_filtered_total", "Copies that did not match the shovel's filter.")
	metricShovelLag          = gauge("trivium_shovel_lag", "Messages that wait at the shovel's source.")
	metricShovelBlocked      = gauge("trivium_shovel_blocked", "1 if the shovel repeats an attempt that fails.")
)

// addShovels adds the shovels that are placed at this node.
func (p *metricsPage) addShovels(c *call, vhosts []string) {
	var specs []*shovel.Spec
	for _, vhost := range vhosts {
		specs = append(specs, c.s.broker.Shovels.List(vhost)...)
	}
	specs = slices.DeleteFunc(specs, func(spec *shovel.Spec) bool {
		requestedMove := spec.Parameters == nil && spec.Migration == nil
		return requestedMove || !c.canSeeShovel(spec) || !c.s.status.Leads(c.s.broker.Shovels.Location(spec))
	})
	for _, info := range c.describeShovels(specs) {
		labels, blocked := labelSet("shovel", info.Name, "vhost", info.VHost), 0.0
		if info.State == shovel.Blocked {
			blocked = 1
		}
		p.add(metricShovelMoved, float64(info.Moved), labels)
		p.add(metricShovelUnroutable, float64(info.Unroutable), labels)
		p.add(metricShovelDeadLettered, float64(info.DeadLettered), labels)
		p.add(metricShovelFiltered, float64(info.Filtered), labels)
		p.add(metricShovelBlocked, blocked, labels)
		if info.Lag != nil {
			p.add(metricShovelLag, float64(*info.Lag), labels)
		}
	}
}
