"""Full-text search, the order without accents, and the fast LIKE."""

from itertools import product

import apsw
import pytest

from replication.records.sql.letters import use_all_letters
from replication.records.sql.likes import globs_in
from tests.unit.replication.records.devices import Inspection, Part, alone

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

FIELDS = ["site", "notes", "tags", "main", "score"]


@pytest.fixture
async def things(tmp_path):
    async with alone(tmp_path, search=FIELDS) as device:
        yield device.things


async def test_typed_text_finds_beginnings_of_words_and_has_no_syntax(things):
    sites = ["Crème BRÛLÉE", "Straße in Łódź", "O'Neil AND sons", "Ελλάδα", "किताब", "İzmir T-Shirt 4.2/b"]
    await things.insert_many({str(number): Inspection(site) for number, site in enumerate(sites)})
    await things.insert(Inspection("", tags={"a\nvalve"}, main=Part("pump"), score=4711), id="6")
    expected = {"bru CRE": "0", "cre\u0300me": "0", "strasse lodz": "1", "o'ne": "2", "AND": "2", "ΕΛΛΑΔ": "3"}
    expected |= {"कित": "4", "izm": "5", "valve pum 47": "6", " ": "0123456", '^"creme*\0(\ud800': "0"}
    expected |= dict.fromkeys(["reme", "creme OR sons", "head:creme", "*", '"', "name", "ताब"], "")
    expected |= {"oneil": "2", "tshi": "5", "t-shi": "5", "shirt": "5", "42b": "5"}
    expected[" ".join(map(str, range(64)))] = ""

    assert {text: "".join(await things.search(text)) for text in expected} == expected


async def test_the_best_come_first_also_with_a_condition_and_pages(things):
    texts = [("Mill", ""), ("Mill at the dam", "mill"), ("Miller", ""), ("Old dam", "mill"), ("Dam", "millers")]
    await things.insert_many({str(5 - at): Inspection(site, notes=notes) for at, (site, notes) in enumerate(texts)})

    assert "".join(await things.search("mill")) == "54321"
    assert "".join(await things.search("mill", "things.id != :text", text="4", limit=2, offset=1)) == "32"
    assert "".join(await things.search("mill", "id IN ('1', '2', '5')")) == "521"
    assert "".join(await things.search("dam", order_by="site")) == "142"


async def test_the_words_of_a_deleted_record_leave_the_files(things, tmp_path):
    def stored():
        return b"".join(path.read_bytes() for path in tmp_path.glob("index.db*") if not path.name.endswith("shm"))

    secret, *_ = await things.insert([Inspection("XYLOPHONE"), *[Inspection("Mill")] * 40])
    assert [*await things.search("xylo")] == [secret]
    assert b"lophone" in stored()
    await things.delete(secret)

    assert await things.search("xylo") == {}
    assert b"lophone" not in stored().lower()


async def test_the_index_follows_the_declared_fields(tmp_path):
    async with alone(tmp_path) as device:
        await device.things.insert(Inspection("Mill", notes="valve"))
        with pytest.raises(ValueError, match="no fields to search"):
            await device.things.search("mill")
        with pytest.raises(ValueError, match=r"fields site, .* not \['sight'\]"):
            await device.records.collection("others", Inspection, search=["sight"])
        with pytest.raises(TypeError, match="is a list"):
            await device.records.collection("others", Inspection, search="site")
    for field, counts in (("site", [1, 0]), ("notes", [0, 1]), ("notes", [0, 1])):
        async with alone(tmp_path, search=[field]) as device:
            assert [len(await device.things.search(text)) for text in ("mill", "valve")] == counts


async def test_a_list_is_sorted_without_case_and_accents(things):
    sites = ["Äpfel", "apple", "Éclair", "egg", "Øl", "Zip"]
    await things.insert([*map(Inspection, reversed(sites))])

    assert [each.site for each in (await things.find(order_by="site COLLATE NOACCENT")).values()] == sites


def test_a_glob_matches_what_its_like_matches():
    use_all_letters(connection := apsw.Connection(""))
    texts = ["".join(each) for count in (0, 1, 2) for each in product("iİäÄ%_![]*?^", repeat=count)]
    connection.execute("CREATE TABLE t (x)").executemany("INSERT INTO t VALUES (?)", zip([*texts, None, 7]))
    for text, like in product(texts, ["LIKE :p", "LIKE '%' || :p ESCAPE '!'"]):
        ((_, glob),) = globs_in(like, {"p": text})
        differing = f"SELECT x FROM t WHERE (x {like}) IS NOT (x GLOB :g)"
        assert connection.execute(differing, {"p": text, "g": glob}).fetchall() == []


async def test_like_keeps_its_meaning_with_any_pattern(things):
    await things.insert(Inspection("Öl's", notes="öL%", score=71))
    for where in ("site LIKE notes", "site LIKE '%' || '' || notes", "site LIKE'öl''S'AND 1", "score LIKE '7' || 1"):
        assert len(await things.find(where)) == 1
        assert await things.find(where.replace("LIKE", "NOT LIKE")) == {}
    assert await things.find("site NOT LIKE :p", p=None) == {}


@pytest.mark.parametrize("count", [64, 65, 800])
@pytest.mark.parametrize("separator", [" ", "-"])
async def test_every_word_of_a_long_text_counts(things, count, separator):
    words = [f"w{number:03}" for number in range(count)]
    texts = {"all": words, "longer": [f"{word}x" for word in words], "no first": words[1:], "no last": words[:-1]}
    await things.insert_many({name: Inspection(" ".join(each)) for name, each in texts.items()})
    text = separator.join(words)
    assert [*await things.search(text)] == ["all", "longer"]
    assert {*await things.search(f"{text} w w0")} == {"all", "longer"}
    assert [*await things.watch_search(f"{text} w000x").run_first()] == ["longer"]


async def test_the_end_of_a_very_long_text_is_ignored(things):
    await things.insert(Inspection("pump"), id="a")
    assert [*await things.search("pump".ljust(4096) + "valve")] == ["a"]
    assert await things.search("pump".ljust(4095) + "valve") == {}


@pytest.mark.parametrize("form", ["A-{}-{}-{}", "10.{}.{}.{}", "Row {} {} {}", "{}/{}_{}"])
@pytest.mark.parametrize("field", ["site", "notes"])
async def test_an_exactly_typed_code_comes_first(things, form, field):
    codes = [form.format(*parts) for parts in product([1, 2, 12], repeat=3)]
    await things.insert_many({code: Inspection(**{"site": "", field: code}) for code in codes})
    await things.insert(Inspection("a row with the numbers 1 2 10 12"))

    for code in codes:
        assert [*await things.search(code.lower(), limit=1)] == [code]


async def test_a_part_of_a_number_or_code_ranks_after_the_whole_and_pages_have_each_record_once(things):
    wanted = "Tablets 25 mg coated, AB-CD"
    others = ["Tablets 0.25 mg CD-AB", "Tablets 25,5 mg", "Tablets 2-5 mg", "Tablets 250 mg"]
    await things.insert_many({site: Inspection(site) for site in [wanted, *others, "Tablets 2.5 mg", "Tablets 2/5 mg"]})

    for text in ("25", "25 mg", "tabl 25", "tablets 25 mg"):
        first, *rest = [each for at in range(7) for each in await things.search(text, limit=1, offset=at)]
        assert (first, sorted(rest)) == (wanted, sorted(others))
    assert [*await things.search("ab-cd tab")] == [wanted, others[0]]


async def test_an_emoji_hides_no_word(things):
    signs = ["\u26a0\ufe0f", "\u2714\ufe0e", "1\ufe0f\u20e3", "#\u20e3", "\u2139\ufe0f", "\u2122", "\U0001f21a"]
    await things.insert_many({sign: Inspection(f"{sign}Leak{sign}hall") for sign in signs})

    for text in ("leak hall", "\u2757\ufe0fleak"):
        assert {*await things.search(text)} == {*signs}


async def test_an_index_with_other_terms_is_rebuilt(tmp_path, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr("replication.records.sql.table.TERMS_VERSION", 1)
        earlier.setattr("replication.records.sql.search.terms_in", lambda _: ["other"])
        async with alone(tmp_path, search=["site"]) as device:
            await device.things.insert(Inspection("Mill"))
            assert await device.things.search("other")
    async with alone(tmp_path, search=["site"]) as device:
        assert await device.things.search("mill")
