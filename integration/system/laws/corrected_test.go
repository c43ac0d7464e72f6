package laws

// correctedSeeds reach rare states that the default seeds miss, so a release runs them too. Add the seed of a failure in
// the commit that corrects its cause.
var correctedSeeds = []uint64{
	176164650,
	338792359,
	374891754,
	395211627,
	620241820,
	620241835,
	697261713,
	744275274,
	744275289,
	744275334,
	744275336,
	744275355,
	774062538,
	774062600,
	809297523,
}
