// Package access answers every question of access, and names the rule that decided.
//
// A user may do what one of its rules allows and none denies. Adding an allow rule never takes a right away,
// and adding a denial never gives one. This holds in every protocol.
//
// A rule is an MQTT rule, an ACL, or one of RabbitMQ's patterns together with the topic permission that narrows
// it. A tag and the answer of an Authorizer count as rules that allow. A Directory gives the Rights of an identity
// or a kernel.Owner, which decide about one object. A Checker combines them into the answer to a request.
// An Author holds the rules that limit a stored object. DESIGN.md lists each request with its method.
//
// The package does no I/O, except that an Authorizer may.
package access
