package config

// checkDev refuses to combine --dev with settings which show that the node is meant to keep its data or to be part of a
// cluster. It ignores a data directory from the environment, because the container image always sets that variable.
func (c *Config) checkDev(p *problems) {
	if !c.Dev {
		return
	}
	if origin := p.loaded.byName["node.data"].Origin; origin == FromFlag || origin == FromFile {
		p.add("node.data", "cannot be combined with --dev, which uses a temporary directory")
	}
	if len(c.Cluster.Join) > 0 {
		p.add("cluster.join", "cannot be combined with --dev, which runs a single node")
	}
}
