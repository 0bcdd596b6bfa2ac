package flow

// Pool is a limited resource that users share, such as the capacity for open transactions or a node's memory.
//
// The fair-share rule: once the resource is scarce, a user may take more only while it holds less than is still free.
// The largest user is therefore rejected first, and each user leaves something for the next, however many users there
// are.
type Pool struct {
	Free int64
	// The fair-share rule applies while Free is below Reserve. If Reserve is 0, the rule always applies.
	Reserve int64
}

// NewPool applies the fair-share rule to the last 1/reserveDivisor of a limit, which keeps room for small users.
// See TestIdentityCannotTakeTheLastPlacesThroughManyServices.
const reserveDivisor = 8

// NewPool returns the pool for a limit, given how much of the limit is still free. The fair-share rule applies only when
// the limit is nearly used up.
func NewPool(limit, free int64) Pool { return Pool{Free: free, Reserve: max(limit/reserveDivisor, 1)} }

// Scarce reports whether so little is free that the fair-share rule applies.
func (p Pool) Scarce() bool { return p.Reserve == 0 || max(p.Free, 1) < p.Reserve }

// Allows reports whether a user that already holds the given amount may take more. A user that holds nothing always may.
func (p Pool) Allows(held int64) bool { return !p.Scarce() || held < max(p.Free, 1) }

// User is the unit of fair sharing: one client identity at one service. Owner is empty without authentication. Service
// may be empty too, for example before a transaction's first operation.
type User struct{ Owner, Service string }

// recentRequests counts each user's requests to a backlog, accepted or not. So that old requests fade, all counts are
// halved whenever the number of accepted requests or of users reaches recentAccepted.
type recentRequests struct {
	byUser   map[User]int64
	accepted int64
}

// recentAccepted sets how soon old requests fade. See TestUserThatHasStoppedFloodingBecomesSmall.
const recentAccepted = 512

func (r *recentRequests) add(u User, accepted bool) {
	if r.byUser == nil {
		r.byUser = map[User]int64{}
	}
	r.byUser[u]++
	if accepted {
		r.accepted++
	}
	if r.accepted < recentAccepted && len(r.byUser) < recentAccepted {
		return
	}
	r.accepted /= 2
	for other, n := range r.byUser { // order does not matter: the entries are independent
		if n < 2 {
			delete(r.byUser, other)
		} else {
			r.byUser[other] = n / 2
		}
	}
}

// isSmall reports whether a user has requested less than half of an equal share of what the queue has recently accepted.
func (r *recentRequests) isSmall(u User) bool {
	if len(r.byUser) < 2 {
		return false
	}
	requested := r.byUser[u] + 1
	return Pool{Free: r.accepted/int64(len(r.byUser)) - requested}.Allows(requested)
}
