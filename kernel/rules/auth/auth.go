// Package auth implements password checks, SCRAM, login throttling and permission
// matching, and defines the interfaces of external authenticators. It does no I/O; users and
// permissions come from a Source.
package auth

// The default user, made at the first start unless another administrator is
// named. It is refused from anywhere but the loopback.
const (
	DefaultUser     = "guest"
	DefaultPassword = "guest"
)

// LoopbackOnly reports whether a user may come from the loopback only.
func LoopbackOnly(user string) bool { return user == DefaultUser }
