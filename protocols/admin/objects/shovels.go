package objects

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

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

func describeShovels(c *request.Caller, specs []*shovel.Spec) []api.Shovel {
	list := make([]api.Shovel, len(specs))
	for i, status := range c.Bridges.Shovels.Describe(c.Ctx, specs) {
		spec := specs[i]
		from, to := &spec.Source, &spec.Target
		info := api.Shovel{
			Name:           spec.Name,
			VHost:          spec.Tenant,
			Type:           "dynamic",
			User:           spec.Owner.User(),
			OutlivesUser:   spec.OutlivesUser(c.Broker.View.Directory()),
			Filter:         spec.Filter,
			Remote:         spec.Remote(),
			OtherwiseQueue: spec.Otherwise,
			StateTopic:     spec.StateTopic,
			SourceProtocol: string(from.Protocol),
			SourceURI:      endpointURI(from),
			SourceQueue:    from.Queue,
			SourceExchange: from.Exchange,
			SourceKey:      from.Key,
			SourceTopic:    from.Topic,
			TargetProtocol: string(to.Protocol),
			TargetURI:      endpointURI(to),
			TargetQueue:    to.Queue,
			TargetExchange: to.Exchange,
			TargetKey:      to.Key,
			TargetTopic:    to.Topic,
			State:          string(status.State),
			Reason:         status.Reason,
			TargetFull:     status.TargetFull,
			LastError:      status.LastError,
			Moved:          status.Moved,
			Refused:        status.Refused,
			Looped:         status.Looped,
			Created:        spec.Created.UTC().Format(time.DateTime),
			Unroutable:     status.Unroutable,
			DeadLettered:   status.DeadLettered,
			Filtered:       status.Filtered,
			Expired:        status.Expired,
			TargetDropped:  status.TargetDropped,
			Warning:        cmp.Or(spec.Warnings(), emptyKeyWarning(c, from)),
		}

		if vhost, queue := spec.DeadLetters(); queue != "" {
			info.DeadLetterVHost, info.DeadLetterQueue = vhost, queue
		}
		switch {
		case spec.Migration != nil:
			info.Type = "migration"
		case spec.Replay != nil:
			info.Type = "replay"
		case spec.Redrive:
			info.Type = "redrive"
		case spec.Parameters == nil:
			info.Type = "move"
		}
		// A negative lag is unknown, and is left out.
		if status.Lag >= 0 {
			info.Lag = &status.Lag
		}

		// A shovel that has a result has finished, and runs on no node.
		if leader, _ := c.Status.Placement(c.Bridges.Shovels.Location(spec)); leader != "" && spec.Result == nil {
			info.Node = request.NodeName(leader)
		}
		list[i] = info
	}

	countCollected(c, specs, list)
	return list
}

// emptyKeyWarning returns a warning for a source that binds to a topic exchange of this cluster without a key, or else "".
// RabbitMQ accepts such a shovel too, but it hardly ever gets a message.
func emptyKeyWarning(c *request.Caller, source *shovel.Endpoint) string {
	if source.Remote() || source.Exchange == nil || request.ValueOf(source.Key) != "" {
		return ""
	}
	if x, ok := c.Status.Exchange(source.Tenant, *source.Exchange); !ok || x.Type != "topic" {
		return ""
	}
	return "the source is a topic exchange and src-exchange-key is empty, so only messages without a routing key are copied; # takes all"
}

// countCollected sets Collected in the descriptions of specs. It measures the queues, because a stopped shovel has no lag.
func countCollected(c *request.Caller, specs []*shovel.Spec, list []api.Shovel) {
	var queues []status.ShareGroup
	var counts []*int64
	for i, spec := range specs {
		if !spec.Source.CollectsHere() {
			continue
		}

		list[i].Collected = new(int64)
		source := c.Bridges.Shovels.SourceQueue(spec)
		if q, ok := c.Status.Queue(source.Tenant, source.Name); ok && source.Own {
			queues = append(queues, q)
			counts = append(counts, list[i].Collected)
		}
	}

	for i, q := range MeasureQueues(c, queues, nil) {
		*counts[i] = q.Messages().Total()
		if q.Stats == nil {
			*counts[i] = -1
		}
	}
}

// CanSeeShovel reports whether the user may see a shovel of a visible virtual host. Visibility is restricted because a
// shovel's filter and errors may quote messages.
func CanSeeShovel(c *request.Caller, spec *shovel.Spec) bool {
	return canSeeOwned(c, spec.Owner, spec.Tenant) || (c.HasRole(api.RolePolicymaker) && spec.Parameters != nil)
}

func listShovels(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Shovel], error) {
	var specs []*shovel.Spec
	for _, vhost := range c.SelectedVHosts(req.VHost) {
		specs = append(specs, c.Bridges.Shovels.List(vhost)...)
	}
	specs = slices.DeleteFunc(specs, func(spec *shovel.Spec) bool { return !CanSeeShovel(c, spec) })
	return rest.Items(describeShovels(c, specs), func(s *api.Shovel) string { return s.Name }), nil
}

// findShovel returns the shovel that the path names.
func findShovel(c *request.Caller, path *api.ObjectPath) (*shovel.Spec, error) {
	spec, ok := c.Bridges.Shovels.Get(path.VHost, path.Name)
	if !ok || !CanSeeShovel(c, spec) {
		return nil, rest.ErrNotFound
	}
	return spec, nil
}

func getShovel(c *request.Caller, req *api.ObjectPath) (*api.Shovel, error) {
	spec, err := findShovel(c, req)
	if err != nil {
		return nil, err
	}
	return new(describeShovels(c, []*shovel.Spec{spec})[0]), nil
}

// requireRemoteShovels checks that the user may make the broker connect to other hosts.
func requireRemoteShovels(c *request.Caller) error {
	if c.HasRole(api.RoleAdministrator) {
		return nil
	}
	return c.DenyTag(kernel.TagAdministrator,
		"Only an administrator may manage a shovel that connects to another broker or calls a webhook")
}

// changeableShovel returns the shovel that the path names, if the user may stop or delete it. If start is set, the user
// must also be allowed to use the permissions of the shovel's user.
func changeableShovel(c *request.Caller, path *api.ObjectPath, start bool) (*shovel.Spec, error) {
	spec, err := findShovel(c, path)
	switch {
	case err != nil:
		return nil, err
	case spec.Remote():
		err = requireRemoteShovels(c)
	case !owns(c, spec.Owner) && (start || spec.Parameters == nil):
		err = c.RequireRole(api.RoleAdministrator)
	case spec.Parameters != nil:
		err = c.RequireRole(api.RolePolicymaker)
	}
	return spec, err
}

func deleteShovel(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	spec, err := changeableShovel(c, req, false)
	if err == nil {
		err = c.Bridges.Shovels.Delete(c.Ctx, spec.Tenant, spec.Name)
	}
	return api.NoContent{}, err
}

// setShovelStopped returns the handler that applies steps to a shovel in order: true stops the shovel and false starts
// it. A restart is (true, false).
func setShovelStopped(steps ...bool) request.Handler[api.ObjectPath, api.NoContent] {
	return func(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
		spec, err := changeableShovel(c, req, slices.Contains(steps, false))
		for _, stopped := range steps {
			if err == nil {
				err = c.Bridges.Shovels.SetStopped(c.Ctx, spec.Tenant, spec.Name, stopped)
			}
		}
		return api.NoContent{}, err
	}
}

var (
	metricShovelMoved        = total("trivium_shovel_forwarded_total", "Messages that the shovel's target has confirmed.")
	metricShovelUnroutable   = total("trivium_shovel_unroutable_total", "Copies that the shovel's target exchange did not route.")
	metricShovelDeadLettered = total("trivium_shovel_dead_lettered_total",
		"Messages that went to the shovel's dead-letter queue.")
	metricShovelFiltered = total("trivium_shovel_filtered_total", "Messages that did not match the shovel's filter.")
	metricShovelLag      = gauge("trivium_shovel_lag", "Messages that wait at the shovel's source.")
	metricShovelBlocked  = gauge("trivium_shovel_blocked", "1 if the shovel repeats an attempt that fails.")
)

// addShovels adds the shovels that are placed at this node.
func (p *metricsPage) addShovels(c *request.Caller, vhosts []string) {
	var specs []*shovel.Spec
	for _, vhost := range vhosts {
		specs = append(specs, c.Bridges.Shovels.List(vhost)...)
	}
	specs = slices.DeleteFunc(specs, func(spec *shovel.Spec) bool {
		requestedMove := spec.Parameters == nil && spec.Migration == nil
		return requestedMove || !CanSeeShovel(c, spec) || !c.Status.Leads(c.Bridges.Shovels.Location(spec))
	})
	for _, info := range describeShovels(c, specs) {
		labels, blocked := labelSet("shovel", info.Name, "vhost", info.VHost), 0.0
		if info.State == string(shovel.Blocked) {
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
