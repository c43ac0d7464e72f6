package objects

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel/rules/brokerlink"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// visibleLinks returns the links of a tenant that the user may see.
func visibleLinks(c *request.Caller, vhost string) ([]brokerlink.Link, error) {
	t, ok := c.Broker.View.Tenant(vhost)
	if !ok {
		return nil, nil
	}
	ctx, cancel := c.Status.WithTimeout(c.Ctx, t.Home())
	defer cancel()

	links, _, err := c.Broker.Retained.Links(ctx, t) // a problem reports an incomplete list
	if err != nil || len(links) == 0 || c.HasRole(api.RoleMonitoring) {
		return links, err
	}

	conn, err := c.Connect(vhost)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return slices.DeleteFunc(links, func(l brokerlink.Link) bool { return !conn.Rights().MayReceive(brokerlink.Topic(l.ID)) }), nil
}

func listLinks(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.BrokerLink], error) {
	var list []api.BrokerLink
	for _, vhost := range c.SelectedVHosts(req.VHost) {
		links, err := visibleLinks(c, vhost)
		if err != nil {
			return nil, err
		}
		for _, l := range links {
			list = append(list, api.BrokerLink{Name: l.ID, VHost: vhost, State: string(l.State), Since: l.Since})
		}
	}
	return rest.Items(list, func(l *api.BrokerLink) string { return l.Name }), nil
}

func deleteLink(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	links, err := visibleLinks(c, req.VHost)
	if err != nil {
		return api.NoContent{}, err
	}
	if !slices.ContainsFunc(links, func(l brokerlink.Link) bool { return l.ID == req.Name }) {
		return api.NoContent{}, rest.ErrNotFound
	}

	return deleteRetained(c, &api.RetainedPath{TenantPath: api.TenantPath{VHost: req.VHost}, Topic: brokerlink.Topic(req.Name)})
}

var (
	metricLinkUp    = gauge("trivium_link_up", "1 if the other broker is connected, and 0 if its link is down.")
	metricLinkSince = gauge("trivium_link_state_timestamp_seconds", "When the link last came up or went down, in Unix seconds.")
)

// addLinks adds the links of a tenant whose home group this node leads. It adds none while a new leader loads them.
func (p *metricsPage) addLinks(c *request.Caller, vhost string) {
	links, _ := visibleLinks(c, vhost) // the other metrics are still of use
	for _, l := range links {
		if l.State == brokerlink.Unknown {
			continue
		}

		labels, up := labelSet("link", l.ID, "vhost", vhost), 0.0
		if l.State == brokerlink.Up {
			up = 1
		}
		p.add(metricLinkUp, up, labels)
		p.add(metricLinkSince, float64(l.Since)/1000, labels)
	}
}
