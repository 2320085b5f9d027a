//! Tests the agent's status page in a real browser.

use serde_json::Value;

use crate::harness::{Browser, Net, Spec, until};

#[test]
#[ignore = "needs root, ip, nft and Chromium"]
fn page_shows_a_partition_while_it_lasts() {
    let net = Net::build(4);
    let spec = |number: u8| {
        let host = net.host(number);
        let spec = Spec::named(&format!("n{number}")).on(host).bind(&format!("{}:4747", host.ip()));
        spec.seeds(&["10.77.0.1:4747"]).args(&["--http", "127.0.0.1:4780", "--down-after", "2s"])
    };
    let agents = [1, 2, 3].map(|number| spec(number).start_ready());
    agents[0].expect_view(&["n2@chisme.test", "n3@chisme.test"]);
    let shell = net.host(1).command("sh");
    let mut browser = Browser::open(shell, "http://127.0.0.1:4780/");
    browser.expect("n2@chisme.test");
    browser.expect("n1@chisme.test (this node)");
    let has_alert = |browser: &mut Browser, text: &str| {
        let alerts = browser.eval("document.getElementById('alerts').textContent");
        alerts.as_str().expect("a string").contains(text)
    };
    let stranger = spec(4).cookie("a cookie of another cluster").start();
    until("the page counts the stranger's datagrams", || {
        let rejected = browser.eval("document.getElementById('rejected').textContent");
        rejected.as_str().expect("a string").contains("unknown key")
    });
    assert!(!has_alert(&mut browser, "10.77.0.4"), "a stranger is no problem of a ready node");
    drop(stranger);
    net.partition(&[1], &[2, 3]);
    let is_marked = |browser: &mut Browser| has_alert(browser, "no member answers this node");
    until("the page marks it", || is_marked(&mut browser));
    browser.expect("n2@chisme.test is down: no response for ");
    until("the table says why", || {
        let members = browser.eval("document.getElementById('members').textContent");
        members.as_str().expect("a string").contains("down no response for ")
    });
    net.heal();
    browser.expect("a member answers this node again");
    until("the mark is gone", || !is_marked(&mut browser));
    assert_eq!(browser.errors(), [Value::Null; 0]);
}
