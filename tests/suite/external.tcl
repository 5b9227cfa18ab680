# Read by the driver of Redis's test suite once all its procedures exist. Normally, the first unexpected error from an
# external server aborts a whole unit. With this file it aborts only one test, or one block of tests.

# Opens the client for a block of tests, on the database that the suite uses.
proc moon_client {} {
    set client [redis $::host $::port 0 $::tls]
    if {!$::singledb} {$client select 9}
    return $client
}

proc moon_settings {client} {
    set settings [dict create]
    foreach {name value} [$client config get *] {dict set settings $name $value}
    return $settings
}

# Clean up after a block of tests, so that the next ones do not see its leftovers.
proc moon_restore {client before} {
    foreach switch {{pause-cron 0} {set-active-expire 1} {set-disable-deny-scripts 0}} {catch {$client debug {*}$switch}}
    dict for {name value} [moon_settings $client] {
        if {[dict exists $before $name] && [dict get $before $name] ne $value} {
            catch {$client config set $name [dict get $before $name]}
        }
    }
}

proc run_external_server_test {code overrides} {
    set client [moon_client]
    set depth [llength $::servers]
    lappend ::servers [dict create host $::host port $::port client $client config [dict create port $::port] \
        pid 0 stdout /dev/null stderr /dev/null]
    catch {r flushall}
    catch {r function flush}
    catch {wait_lazyfree_done r}
    set before [moon_settings $client]
    foreach {name value} $overrides {catch {r config set $name $value}}
    if {[catch {uplevel 2 $code} error]} {
        incr ::num_failed
        send_data_packet $::test_server_fd err "BLOCK $::moon_last\n[string range $error 0 200]"
    }
    catch {[dict get [lindex $::servers $depth] client] close}
    set ::servers [lrange $::servers 0 $depth-1]
    set client [moon_client]
    moon_restore $client $before
    $client close
}

# A test that fails may leave a reply unread or a transaction open: the next one gets a fresh connection.
set ::moon_last "first test"
rename test moon_test
proc test {name args} {
    set failed $::num_failed
    set ::moon_last $name
    uplevel 1 [list moon_test $name {*}$args]
    if {$::num_failed == $failed || ![llength $::servers]} return
    set server [lindex $::servers end]
    catch {[dict get $server client] close}
    dict set server client [moon_client]
    lset ::servers end $server
}
