// Package joint searches every interleaving of one joint commit, in a model of the protocol. It runs none of the
// product's code: it shows that the rules suffice, and that each of them is needed.
//
// One database decides, two others prepare, and the transaction also sends a message. Each database has a synchronous
// standby, and one of them may fail over. The application can stall or die at any step, lose a response, or have a
// statement arrive late. A wait for a standby can be canceled. Agents act on listings and rulings of any age. Nothing
// has a clock.
//
//	state.go     the state, and the faults that it can have
//	moves.go     what the application, the servers, the clean-up and recovery can do next
//	variant.go   the changes to the rules that the search must find
//	search.go    the breadth-first search
package joint
