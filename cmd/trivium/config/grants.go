package config

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

// checkTags checks the user tags that an authenticator may grant, if the authenticator is limited to some tenants. The
// tags administrator and monitoring give access to all tenants, so they must be listed by name. A pattern that matches
// one of them is an error.
func checkTags(p *problems, section string, tenants, tags []string) {
	if slices.Contains(tenants, "*") {
		return
	}
	for _, tag := range []string{kernel.TagAdministrator, kernel.TagMonitoring} {
		switch named := slices.Contains(tags, tag); {
		case named && len(tenants) > 0:
			p.warn(section+".tags", "the tag %s gives access to all tenants, not only those in %s.tenants", tag, section)
		case !named && access.MatchAny(tags, tag):
			p.add(section+".tags", "a pattern matches the tag %s, which gives access to all tenants; list the tags by name", tag)
		}
	}
}

// checkProxyHeader warns if the trusted proxies have no way to pass on the addresses of their clients.
func (c *Config) checkProxyHeader(p *problems) {
	if len(c.Proxy.Trusted) == 0 || p.loaded.byName["proxy.header"].Where != FromDefault {
		return
	}
	usesProxyProtocol := func(s Socket) bool { return !s.Address.Off() && s.Protocol != "cluster" && s.Proxy != off }
	if !slices.ContainsFunc(c.Sockets(), usesProxyProtocol) {
		p.warn("proxy.header", "is not set and no listener uses the PROXY protocol, so the clients of a proxy share its address; "+
			"set it to x-forwarded-for or forwarded if all trusted proxies write that header")
	}
}
