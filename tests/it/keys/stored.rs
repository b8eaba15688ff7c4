//! Operations on keys whose records are on the disk, where those of one transaction are read together.

use kvorum_test_support::seeded_rng;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

use super::doubts::run;
use super::files::write;

#[test]
fn each_key_is_compared_with_its_own_record_in_any_order() {
    let dir = TestDir::new("keys-stored");
    let mut member = Member::plain(&dir).started();
    let import = |member: &Member, numbers: &[usize], version: usize, flag: &str| {
        let value = |number: &usize| {
            if number.is_multiple_of(10) {
                number + version
            } else {
                *number
            }
        };
        let lines = numbers
            .iter()
            .map(|number| format!("/a/{number:03}: {}\n", value(number)));
        write(&dir, "file", String::from_iter(lines));
        run(member, &format!("keys import file {flag}")).expect("imports")
    };

    let ascending = Vec::from_iter(0..600);
    import(&member, &ascending, 0, "--yes");
    member.restart();

    let mut shuffled = ascending.clone();
    seeded_rng().shuffle(&mut shuffled);
    for (numbers, expected) in [
        (ascending.clone(), "60 changed, 540 unchanged"),
        (Vec::from_iter((0..600).rev()), "60 changed, 540 unchanged"),
        (
            Vec::from_iter((0..600).step_by(3)),
            "20 changed, 180 unchanged",
        ),
        (shuffled, "60 changed, 540 unchanged"),
    ] {
        let result = import(&member, &numbers, 1, "--dry-run");
        assert!(result.contains(expected), "{result}");
        assert!(
            result.contains("\n-570\n") && result.contains("\n+571\n"),
            "{result}"
        );
    }

    run(&member, "keys copy --prefix /a/ /b/ --yes").expect("copies");
    let export = |prefix| member.run_ok(&["keys", "export", prefix]);
    assert_eq!(export("/a/").replace("/a/", "/b/"), export("/b/"));

    let changes = member.run_ok(&["keys", "changes", "/a/"]);
    assert!(changes.contains(" +600 "), "{changes}");
}
